"""The checkers of leaving, removals and new ranges."""
