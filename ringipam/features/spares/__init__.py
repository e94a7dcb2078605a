"""Spare addresses, which a host keeps configured and tested (docs/spares.md)."""

COMMANDS = ("addresses", "use", "responder")
