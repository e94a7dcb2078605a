"""What all commands share, also those of features: their arguments, and how they print."""
