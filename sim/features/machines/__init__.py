"""Machines and their DHCP servers in the simulator."""
