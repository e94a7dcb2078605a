"""Pools in the requests of Docker's plugin protocol."""

POOL = {"AddressSpace": "local", "Pool": "10.32.5.0/24", "SubPool": "", "Options": None, "V6": False}
