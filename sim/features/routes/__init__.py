"""The simulated side of the routes between hosts."""
