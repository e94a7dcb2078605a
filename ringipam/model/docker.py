"""What several features know of Docker and Podman."""

import re
from pathlib import Path
from typing import NamedTuple

from ringipam.model.address import Cidr

NONE = Path("none")
"""Switches a socket of the configuration off."""
BRIDGES = re.compile(r"docker0|docker_gwbridge|br-[0-9a-f]{12}")
"""The names that Docker gives to its bridges."""
DEFAULT_BRIDGE = "docker:bridge"
"""The id of the block of the default bridge."""
OF_PODMAN = "podman:"
"""The id of the blocks of a Podman network is this and its name."""
LIST_SOCKET = Path("/run/ringipam-docker.sock")
"""Where the unit `ringipam-docker.socket` passes on Docker's list of networks."""


class DockerNetwork(NamedTuple):
    name: str
    ipam: str
    """The name of its IPAM driver."""
    is_bridge: bool
    subnets: tuple[Cidr, ...]
