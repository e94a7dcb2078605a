"""The commands that need the features: each finds its part of them by their list."""
