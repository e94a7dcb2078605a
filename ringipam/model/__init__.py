"""What everything speaks of: addresses, leases, the address plan and the configuration."""
