"""Tenants and their tokens in the simulator."""
