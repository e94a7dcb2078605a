"""The page in the simulator."""
