"""Addresses that are unique by routes alone, without the ring (docs/edge.md)."""
