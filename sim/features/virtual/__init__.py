"""Virtual addresses in the simulator."""
