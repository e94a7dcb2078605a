"""The checkers of requests and their answers."""
