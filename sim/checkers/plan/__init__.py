"""The checkers of the address plan."""
