"""The host's side of `connect_guest`: it admits guests, keeps their rules, and removes their links.

It also deletes the tracked connections of the addresses that guests and the containers of CNI and Docker release.
"""
