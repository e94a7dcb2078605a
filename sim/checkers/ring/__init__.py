"""The checkers of the ring as a data structure."""
