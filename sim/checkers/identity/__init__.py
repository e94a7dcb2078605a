"""The checkers of old disks and clones, and of the conflicts that they cause."""
