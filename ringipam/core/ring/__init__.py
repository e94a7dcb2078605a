"""The ring and the free space of a peer. This layer knows nothing of leases, messages or time."""
