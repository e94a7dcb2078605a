"""The host's side of `connect_guest`: it admits guests, keeps their rules, and removes their links.

It also deletes the tracked connections and `portmap` rules of the addresses that guests and containers release.
"""
