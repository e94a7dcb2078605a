"""The checkers of the election, and of the spread of the ring."""
