"""The host's side of `connect_guest`: it admits guests, keeps their rules, and removes their links."""
