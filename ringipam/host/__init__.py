"""What the daemon does on this host for the node itself and for several features."""
