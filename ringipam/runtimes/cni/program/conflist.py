"""The network that `cni install` writes, and how it knows a file as one of its own."""

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any

from ringipam.errors import RequestError
from ringipam.model.address import parse_subnet

TYPE = "ringipam"
"""The program's name. Runtimes find it by the `type` of a plugin."""
BRIDGE = "ringipam0"
PORTS = {"type": "portmap", "capabilities": {"portMappings": True}}
IPS = {"capabilities": {"ips": True}}
"""Runtimes pass on the addresses that a user asks for, also IPv6 ones."""
MTU = 1500
"""What the main plugins use if the network names none."""
CHOSEN = "installedWith"
"""The key that repeats our `mtu` and `ipMasq`, so that we keep an operator's change of them. Runtimes ignore it."""


@dataclass(frozen=True, slots=True)
class Network:
    """Containers have addresses from ringipam, and their host as gateway."""

    name: str
    subnets: Sequence[str] = ()
    """Without any, the daemon's default subnet."""
    routed: bool = True
    """Whether each container has its own link to the host. Otherwise the containers of a host share a bridge."""
    mtu: int = MTU
    masquerades: bool = True
    by_namespace: bool = False

    @property
    def main_plugin(self) -> str:
        return "ptp" if self.routed else "bridge"

    def conflist(self) -> dict[str, Any]:
        """Return the content of its file. Raises RequestError."""
        ipam = _ipam(self.subnets) | ({"byNamespace": True} if self.by_namespace else {})
        main: dict[str, Any] = {"type": self.main_plugin}
        if self.routed:
            main |= {"ipMasq": True, "ipam": {**ipam, "routes": [{"dst": "0.0.0.0/0"}, {"dst": "::/0"}]}}
        else:
            # hairpinMode: a container can reach itself through a published port or a service.
            # forceAddress: the bridge outlives a change of the subnet, and would refuse the new gateway.
            options = dict.fromkeys(("isDefaultGateway", "forceAddress", "hairpinMode", "ipMasq"), True)
            main |= {"bridge": BRIDGE, **options, "ipam": ipam}
        chosen = ({} if self.mtu == MTU else {"mtu": self.mtu}) | ({} if self.masquerades else {"ipMasq": False})
        return _conflist(self.name, main | IPS | chosen, PORTS) | ({CHOSEN: chosen} if chosen else {})


def is_ours(content: bytes) -> bool:
    """Return whether this is a network that ringipam wrote, with any options, and that nobody has changed since."""
    try:
        found = json.loads(content)
        ipam = found["plugins"][0]["ipam"]
        chosen = found.get(CHOSEN, {})
        subnets = [ranges[0]["subnet"] for ranges in ipam.get("ranges", [[ipam]] if "subnet" in ipam else [])]
        network = Network(found["name"], subnets, mtu=chosen.get("mtu", MTU), masquerades=chosen.get("ipMasq", True))
        return found in _ever_written(replace(network, by_namespace="byNamespace" in ipam))
    except ValueError, LookupError, TypeError, AttributeError, RequestError:
        return False


def _ever_written(network: Network) -> Iterator[dict[str, Any]]:
    """Yield the conflists that this release and earlier ones write."""
    for routed in (True, False):
        yield replace(network, routed=routed).conflist()
        main = Network(network.name, network.subnets, routed).conflist()["plugins"][0]
        yield _conflist(network.name, {key: value for key, value in main.items() if key not in IPS}, PORTS)  # 0.2
    main = {"type": "bridge", "bridge": BRIDGE, "ipam": _ipam(network.subnets)}  # 0.1
    options = dict.fromkeys(("isGateway", "isDefaultGateway", "ipMasq"), True)
    yield _conflist(network.name, main | options, PORTS) if network.subnets else _conflist(network.name, main)


def _conflist(name: str, *plugins: object) -> dict[str, Any]:
    return {"cniVersion": "1.0.0", "name": name, "plugins": list(plugins)}


def _ipam(subnets: Sequence[str]) -> dict[str, Any]:
    ranges = [{"subnet": str(parse_subnet(subnet))} for subnet in subnets]
    if len(ranges) > 1:
        return {"type": TYPE, "ranges": [[source] for source in ranges]}  # one address from each
    return {"type": TYPE, **(ranges[0] if ranges else {})}
