"""Machines, which get their addresses by DHCP (docs/machines.md)."""

COMMANDS = ("machine",)
