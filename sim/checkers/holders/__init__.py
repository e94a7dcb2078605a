"""The checkers of who uses an address, and of when it is free again."""
