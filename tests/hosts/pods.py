"""Connects pods to a host of the lab with a standard CNI plugin."""

import json
import os
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from lab import Host

from ringipam.runtimes.cni.program.installation import COMPILED

PLUGINS = Path("/usr/lib/cni")


def add_pod(host: Host, main: dict[str, Any], ipam: dict[str, Any], within: Sequence[str] = ()) -> Any:
    """Return what the main plugin prints for the ADD of a new pod. `within` is a command that starts the plugin."""
    pod = host.start_container()
    env = {
        "CNI_COMMAND": "ADD",
        "CNI_CONTAINERID": pod,
        "CNI_NETNS": f"/run/netns/{pod}",
        "CNI_IFNAME": "net0",
        "CNI_PATH": str(COMPILED.parent),
        "RINGIPAM_SOCKET": str(host.socket),
        "RINGIPAM_CNI_DIR": str(host.directory / "tombstones"),
        "PATH": os.environ["PATH"],
    }
    network = {"cniVersion": "1.0.0", "name": "net", **main, "ipam": {"type": "ringipam", **ipam}}
    command = [*host.inside, *within, str(PLUGINS / main["type"])]
    done = subprocess.run(command, env=env, input=json.dumps(network).encode(), capture_output=True, timeout=60)
    return json.loads(done.stdout)
