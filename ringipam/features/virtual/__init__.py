"""Virtual addresses, which move between hosts in groups (docs/groups.md)."""
