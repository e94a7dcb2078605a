"""Who has what: the allocator, lasting leases, replicas, recovery and lists."""
