"""Routes to the containers of other hosts (docs/routes.md), directly or through tunnels (docs/tunnels.md)."""

COMMANDS = {"Connect containers": ("routes", "tunnels")}
