"""Virtual addresses, which move between hosts in groups (docs/groups.md)."""

COMMANDS = ("groups", "move", "drain")
HELP_RANK = 1
