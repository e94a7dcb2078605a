"""Builds what users install: wheels, a Debian package and a container image (docs/install.md)."""
