"""Spare addresses in the simulator."""
