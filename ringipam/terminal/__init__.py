"""What all commands share, also those of features: their arguments, and how they print."""

INTERRUPTED = 130
"""The exit status after Ctrl-C, as shells report it."""
