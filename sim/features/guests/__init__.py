"""The simulated side of guests."""
