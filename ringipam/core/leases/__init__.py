"""The requests about this host's leases: allocate, release, list and explain.

Principle: one holder, until a release that means this lease. These parts find an address and answer the caller.
They ask core/holders whether a lease may begin or end. Begin with allocator.py, and see docs/design.md,
"The way of an allocation".
"""
