"""Reads what Weave Net and Docker say about the containers of this host."""

from msgspec import Struct, field

from ringipam.features.importing.formats.running import Running
from ringipam.features.importing.found import Choices, Entry, Found, Subnet, parse_json
from ringipam.model.address import Cidr, address_text, enclosing, parse_cidr, parse_interface
from ringipam.model.lease import CONTAINER, CONTAINER_ID_LENGTH, EXPOSED, SHORT_ID_LENGTH, STATIC

OWNED = "`curl http://127.0.0.1:6784/ip`"
SOURCES = f"the output of {OWNED} (Weave Net) or of `docker network inspect NETWORK`"
DOCKER_NETWORK = "docker-network"
"""The label by which `reconcile` finds the containers of an imported network, and no others."""
NOT_KNOWN = f"as JSON, import takes {SOURCES}, or vippy.conf"


# ── Weave Net ────────────────────────────────────────────────────────────────────────────────────


class _Owner(Struct):
    containerid: str
    addrs: list[str] | None = None


class _Owned(Struct):
    owned: list[_Owner] | None


def read_weave(text: str, name: str, found: Found, choices: Choices) -> None:
    """Read the answer to `GET /ip`, or the output of `weave ps`."""
    if "{" in text:
        owned = parse_json(text, name, _Owned, NOT_KNOWN).owned or ()
        owners = [(name, owner.containerid, owner.addrs or []) for owner in owned]
    else:
        lines = enumerate(map(str.split, text.split("\n")), 1)
        owners = [(f"{name}:{number}", words[0], words[2:]) for number, words in lines if words]
    running = Running() if choices.network else None
    for place, holder, texts in owners:
        for set_, address in enumerate(texts):
            found.attempt(place, _read_owned, place, holder, address, set_, running, found, choices)
    if any(len(holder) == SHORT_ID_LENGTH and holder != EXPOSED for _, holder, _ in owners):
        found.note(name, f"short ids give static addresses, which you release by hand. {OWNED} prints whole ones")


def _read_owned(
    place: str, holder: str, text: str, set_: int, running: Running | None, found: Found, choices: Choices
) -> None:
    address, prefix_len = parse_interface(text)
    # A list of running containers would not name any other id, so `reconcile` would release the address.
    is_container = len(holder) == CONTAINER_ID_LENGTH
    entry = Entry(place, address, prefix_len, id=holder, class_=CONTAINER if is_container else STATIC, is_local=True)
    if running is not None and is_container:
        entry.labels = running.labels(address, choices.network, "", set_)
    if holder == address_text(address):
        found.note(place, f"Weave Net does not know the container of {holder}: release that by hand when it has ended")
    found.add(entry)


# ── Docker ───────────────────────────────────────────────────────────────────────────────────────


class _Range(Struct, rename="pascal"):
    subnet: str = ""
    gateway: str = ""
    part: str = field(default="", name="IPRange")
    auxiliary_addresses: dict[str, str] | None = None


class _Ipam(Struct, rename="pascal"):
    driver: str = ""
    config: list[_Range] | None = None


class _Endpoint(Struct):
    name: str = field(default="", name="Name")
    ipv4: str = field(default="", name="IPv4Address")
    ipv6: str = field(default="", name="IPv6Address")


class _Network(Struct, rename="pascal"):
    name: str
    ipam: _Ipam = field(name="IPAM")
    containers: dict[str, _Endpoint] | None = None


def read_docker(text: str, name: str, found: Found, _: Choices) -> None:
    """Read the output of `docker network inspect`."""
    found.wants_pools = True
    listed = f"[{text}]" if text.lstrip().startswith("{") else text
    for network in parse_json(listed, name, list[_Network], NOT_KNOWN):
        place = f"{name}: network {network.name}"
        if network.ipam.driver == "ringipam" or not network.ipam.config:
            found.note(place, "there is nothing to take over")
        else:
            found.attempt(place, _read_network, place, network, found)
            found.note(place, "Docker goes on issuing its addresses until you create it anew with ringipam's driver")


def _unnamed_gateway(subnet: Cidr, config: _Range, network: _Network) -> str:
    """Docker takes the first address that it can issue, and may not show that. If that has a holder, there is none."""
    part_start = enclosing(*parse_interface(config.part)).start if config.part else 0
    first = max(subnet.start + 1, part_start)
    held = [f"{text}/{subnet.prefix_len}" for text in (config.auxiliary_addresses or {}).values()]
    held += (
        text for endpoint in (network.containers or {}).values() for text in (endpoint.ipv4, endpoint.ipv6) if text
    )
    is_free = first in subnet.issuable and all(parse_interface(text)[0] != first for text in held)
    return address_text(first) if is_free else ""


def _read_network(place: str, network: _Network, found: Found) -> None:
    for config in network.ipam.config or ():
        subnet = parse_cidr(config.subnet)
        gateway = config.gateway.partition("/")[0]
        gateway = gateway and address_text(parse_interface(f"{gateway}/{subnet.prefix_len}")[0])
        if not gateway and network.ipam.driver in ("", "default"):
            gateway = _unnamed_gateway(subnet, config, network)
        found.subnets.append(Subnet(place, subnet, f"Docker's network {network.name}", gateway))
        if config.part:
            found.note(
                place, f"Docker issues only from {config.part}: exclude the rest from the pool before you use that"
            )
        for name, text in (config.auxiliary_addresses or {}).items():
            found.add(Entry(place, *parse_interface(f"{text}/{subnet.prefix_len}"), name))
    for holder, endpoint in (network.containers or {}).items():
        class_ = CONTAINER if len(holder) == CONTAINER_ID_LENGTH else STATIC
        for address, length in map(parse_interface, filter(None, (endpoint.ipv4, endpoint.ipv6))):
            found.add(
                Entry(
                    place,
                    address,
                    length,
                    description=endpoint.name,
                    id=holder,
                    class_=class_,
                    labels={DOCKER_NETWORK: network.name},
                    is_local=True,
                )
            )
