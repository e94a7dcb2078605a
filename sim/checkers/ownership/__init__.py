"""The checkers of possession and grants."""
