"""Releases the addresses of containers that got them without a driver, when their engine reports that they are gone."""
