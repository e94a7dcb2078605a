"""Gives the containers of a Podman network ringipam's DNS server, with as few flags as Podman allows.

aardvark-dns passes on what it does not know to the servers of the network, and asks as the host. A network without
aardvark-dns can have no servers, so its containers need a flag.
"""

from contextlib import suppress
from ipaddress import ip_address
from typing import NamedTuple

from ringipam import Client
from ringipam.errors import RingIpamError
from ringipam.features import FEATURES
from ringipam.features.podman.networks import Network
from ringipam.features.podman.program import podman
from ringipam.model.hostport import parse_endpoint


class Resolver(NamedTuple):
    address: str
    domain: str
    only_local: list[str]
    """The host's name servers, if all run on it. The daemon then tells aardvark-dns no outside name."""


def resolver_of(daemon: Client) -> Resolver | None:
    """Return None unless the daemon serves DNS where containers can ask."""
    if "dns" not in FEATURES:
        return None
    with suppress(RingIpamError):
        found = daemon.dns_names(limit=1, own=True)
        if found["server"]:
            address, port = parse_endpoint(found["server"])
            if port == 53 and not ip_address(address).is_loopback:
                return Resolver(address, found["domain"] or "", found.get("only_local_servers", []))
    return None


def options(resolver: Resolver | None) -> list[str]:
    """Return the options for a new network with aardvark-dns."""
    return [f"--dns={resolver.address}"] if resolver and _is_usable(resolver) else []


def advice(network: Network, resolver: Resolver) -> str:
    """Return what the containers of a network need to find the names of all hosts."""
    if resolver.address in (network.network_dns_servers or ()):
        return f"its containers find those of other hosts as NAME.{resolver.domain}, and as NAME"
    if network.dns_enabled and resolver.only_local:
        return (
            "its containers find no names of other hosts, as this host has only a local name server: give the daemon"
            " another one with --dns-upstream, and repeat this command"
        )
    if network.dns_enabled and not network.network_dns_servers and _is_usable(resolver):
        return (
            f"for the names of other hosts, run `podman network update --dns-add {resolver.address} {network.name}`."
            " Its containers then find outside names only while the daemon runs"
        )
    return f"for names, start its containers with: --dns {resolver.address} --dns-search {resolver.domain}"


def _is_usable(resolver: Resolver) -> bool:
    """Networks have servers from Podman 4.4 on."""
    return not resolver.only_local and "--dns " in podman("network", "create", "--help")
