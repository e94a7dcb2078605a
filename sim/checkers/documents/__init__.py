"""The checkers of the shared documents."""
