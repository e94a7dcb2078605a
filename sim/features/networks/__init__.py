"""Networks in the simulator."""
