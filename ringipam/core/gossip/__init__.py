"""Gossip: the member list, rumours and anti-entropy, which spread changes to all peers."""
