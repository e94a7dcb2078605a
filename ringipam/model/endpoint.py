"""What a container engine knows of one address of a container."""

from typing import NamedTuple


class Endpoint(NamedTuple):
    names: frozenset[str]
    """Those of the container itself."""
    aliases: frozenset[str] = frozenset()
    """Its further names in this network, such as the service name of Compose. Other projects may use them too."""
    together: frozenset[int] = frozenset()
    """All addresses of the container."""
    is_internal: bool = False
    """Whether the engine closes this network to the outside."""
    is_unhealthy: bool = False
    """Whether the container fails its health check."""
