"""Finds the address or block that a request gets. Nothing here creates a lease: leases/issuer.py does.

Begin with finder.py. It passes each item of a request (item.py) to the finder for its kind: addresses.py, blocks.py or
claims.py. sources.py says in which subnets they look, and common.py has the rules that they share.
"""
