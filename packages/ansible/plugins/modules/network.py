"""The module `network`. It runs `ringipam network`, which waits for the ring and for Docker's gateways."""

from __future__ import annotations

from ipaddress import ip_network
from typing import Any, Dict

from ..module_utils.daemon import Daemon, DaemonError, run

DOCUMENTATION = """
module: network
short_description: Create or remove a network that spans hosts
description:
  - Containers of a network reach each other on all hosts, and other containers do not reach them.
  - All hosts share the networks, so run the task on one host, as with C(run_once).
  - It makes no network of Docker or Podman. Those name RV(pool) to join.
author: The ringipam project
extends_documentation_fragment: ringipam.ringipam.daemon
options:
  name:
    description: The name of the network.
    type: str
    required: true
  state:
    description: V(absent) fails while something has an address in the network. Check mode does not foresee that.
    type: str
    choices: [present, absent]
    default: present
  size:
    description: The prefix length of its subnet. Without it, that is 20, or more in a small range.
    type: int
  subnet:
    description: Exactly this subnet, as a CIDR. The task fails if the network exists with another subnet or size.
    type: str
"""

EXAMPLES = """
- name: Make a network
  ringipam.ringipam.network:
    name: staging
    size: 24
"""

RETURN = """
subnets:
  description: The subnets of the network. In check mode, it is empty if the network is missing.
  returned: with O(state=present)
  type: list
  elements: str
  sample: [10.38.16.0/20]
pool:
  description: The pool that a container or a lease names to join the network.
  returned: with O(state=present)
  type: str
  sample: staging
"""

OPTIONS = {
    "name": {"type": "str", "required": True},
    "state": {"type": "str", "choices": ["present", "absent"], "default": "present"},
    "size": {"type": "int"},
    "subnet": {"type": "str"},
}

Json = Dict[str, Any]


def network(daemon: Daemon, wanted: Json, is_check: bool) -> Json:
    name = wanted["name"]
    if not name[:1].isalnum():  # the command would take it for an option
        raise DaemonError(f"the name of a network begins with a letter or digit: not {name!r}", "bad_request")
    known = daemon.ask("GET", "networks")
    found = next((listed for listed in known["networks"] if listed["name"] == name), None)
    if wanted["state"] == "absent":
        return _absent(daemon, name, found, is_check)
    for left_out in known["left_out"]:
        daemon.warn(f"{left_out['host']} is left out: {left_out['reason']}")
    if is_check and found is None:
        size = "a free subnet" if wanted["size"] is None else f"a free /{wanted['size']}"
        after = {"name": name, "subnets": [wanted["subnet"] or size]}
        return {"changed": True, "subnets": [], "pool": name, "diff": {"before": {}, "after": after}}
    if is_check and found:
        _check_fits(found, wanted)
        is_new = False
    else:
        options = [f"--{option}={wanted[option]}" for option in ("size", "subnet") if wanted[option] is not None]
        done = _change(daemon, "create", name, *options)
        found = done["network"]
        is_new = done["changed"]
    assert found is not None
    diff = {"before": {} if is_new else found, "after": found}
    pool = next(iter(found["pools"]), name)
    return {"changed": is_new, "subnets": found["subnets"], "pool": pool, "diff": diff}


def _absent(daemon: Daemon, name: str, found: Json | None, is_check: bool) -> Json:
    if not is_check:
        done = _change(daemon, "remove", name, "--if-needed")
        found = done["network"] if done["changed"] else None
    return {"changed": found is not None, "diff": {"before": found or {}, "after": {}}}


def _change(daemon: Daemon, *words: str) -> Any:
    done = daemon.command("network", *words)
    for text in done.get("warnings", ()):
        daemon.warn(text)
    return done


def _check_fits(found: Json, wanted: Json) -> None:
    try:
        subnet = None if wanted["subnet"] is None else ip_network(wanted["subnet"])
    except ValueError as error:
        raise DaemonError(f"subnet: {error}", "bad_request") from None
    for existing in map(ip_network, found["subnets"]):
        if subnet in (None, existing) and wanted["size"] in (None, existing.prefixlen):
            return
    raise DaemonError(f"the network {found['name']} exists, and has {' and '.join(found['subnets'])}", "in_use")


if __name__ == "__main__":
    run(network, OPTIONS, mutually_exclusive=[("size", "subnet")])
