"""Chooses the name servers that Docker gives its containers, and says what the choice costs.

musl asks all servers at once, and believes the first answer. So containers get only our server, unless some of them
cannot reach it. A server that is already in the list stays, until the operator says otherwise.
"""

from collections.abc import Sequence
from typing import NamedTuple

from ringipam.errors import RequestError
from ringipam.features.dns import docker_networks, resolvers
from ringipam.model.address import family_of

ONLY_OURS = "containers get only ringipam's name server, so they find outside names only while the daemon runs"
WITH_A_SECOND = (
    "with a second name server, containers with musl, such as Alpine, often miss the names of the cluster: start them"
    " with `--dns {}`, or repeat this command with --no-second-server"
)


class Facts(NamedTuple):
    server: str
    former: Sequence[str]
    """What Docker had before it was connected."""
    listed: Sequence[str]
    """The other servers in its file, if it is connected."""
    networks: dict[str, str]
    """Those that cannot reach our server, each with the reason."""
    firewall_warnings: Sequence[str]
    only_local: Sequence[str]
    """The host's servers, if all of them run on it. The daemon then refuses the host's questions about the outside."""


class Choice(NamedTuple):
    servers: list[str]
    warnings: list[str]
    note: str


def choose(facts: Facts, *, wants_second: bool | None) -> Choice:
    """`wants_second` is None if the operator has not said. Raises RequestError."""
    others: list[str] = []
    if wants_second is not False:
        others += facts.listed
        if wants_second or facts.networks or facts.firewall_warnings:
            others = others or [*facts.former] or _of_the_host(facts.server, 4)[:2]
        if "has only IPv6" in facts.networks.values() and not any(":" in host for host in others):
            others += _of_the_host(facts.server, 6)[:1]
        if facts.only_local and not others:
            others += facts.former or facts.only_local[:1]
    if wants_second and not others:
        raise RequestError("neither Docker nor this host has a second name server: leave out --second-server")
    note = WITH_A_SECOND.format(facts.server) if others else ONLY_OURS
    return Choice([facts.server, *others], warnings(facts, has_second=bool(others)), note)


def warnings(facts: Facts, *, has_second: bool) -> list[str]:
    found = [*docker_networks.warnings(facts.networks), *facts.firewall_warnings]
    if facts.only_local and not has_second:
        found.append(
            "this host has only a local name server, so containers with --network host find no outside name: start them"
            f" with `--dns {facts.only_local[0]}`"
        )
    elif facts.former and not {*facts.former} <= {server.host for server in resolvers.of_the_host()}:
        found.append(
            "containers with --network host will get the answers of this host's name servers, and not those of"
            f" {facts.former[0]}: start them with `--dns {facts.former[0]}`"
        )
    return found


def _of_the_host(ours: str, family: int) -> list[str]:
    """Return the name servers of this host that containers can reach."""
    servers = (server for server in resolvers.of_the_host() if not server.is_local(()) and "%" not in server.host)
    return [server.host for server in servers if family_of(server.address) == family and server.host != ours]
