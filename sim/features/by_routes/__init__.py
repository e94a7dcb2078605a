"""Addresses that are unique by routes in the simulator."""
