"""Every kind of holder in every zone, on two hosts: who reaches and finds whom, with real datagrams and questions.

The rounds share one set-up, so they are one test. Each waits until the hosts have settled.
"""

import shutil
import sys
from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from itertools import filterfalse
from pathlib import Path

import docker_boxes
import pytest
from daemons import stopped, until
from docker_boxes import Host, Pair, ringipam, view
from matrix_holders import BUILDERS, Holder, build, build_all, docker, guest, pod, route_the_stranger
from matrix_hosts import WAIT_S, Place, apply, await_ring, matrix_hosts, plan_of, shell
from matrix_probes import Datagram, check_all_arrive, check_answers, check_datagrams, check_none_arrives
from matrix_rules import answers_among, datagrams_among, forgeries_among, is_allowed, sample_of
from zones_table import SOURCES, TARGETS

from ringipam.kernel.guests import GROUPS
from ringipam.model.lease import LASTING
from ringipam.model.zones import Kind, Zone

sys.path.insert(0, str(Path(__file__).parents[2] / "releases"))

from release import LATEST, Release

LACKING = [name for name in ("podman", "wireguard-go", "/usr/lib/podman/netavark") if not shutil.which(name)]
KINDS = {
    *("docker", "podman", "pod", "self-wired", "claim", *LASTING, *(f"guest-{reach}" for reach in GROUPS)),
    *("device", "stranger", "spare", "host", "rootless", "ordinary-docker", "vpn-client"),
}
OF_DAEMONS = "group", "spare"
"""The kinds whose addresses may go down while a daemon does not run."""
CREATED = Place("created", 100, network="created")
APPLIED = Place("applied", 104, network="applied")
LATE_TENANT = Place("cole", 108, tenant="cole")
LATE_PROJECT = "late"


def test_each_kind_of_holder_has_a_builder() -> None:
    assert {kind for kind, builders in BUILDERS.items() if builders} == KINDS


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.root
@pytest.mark.feature("routes", "dns", "guests", "podman", "pods", "tenants", "virtual", "spares")
@pytest.mark.skipif(bool(LACKING or docker_boxes.LACKING), reason=f"needs {LACKING or docker_boxes.LACKING}")
def test_all_holders_reach_and_find_what_the_two_functions_say(tmp_path: Path) -> None:
    with matrix_hosts() as hosts:
        holders = build_all(hosts)
        route_the_stranger(hosts, holders)
        zones = {zone for holder in holders for zone in holder.zones}
        assert {zone.kind for zone in zones} == {*Kind}
        assert {*map(shape_of, zones)} >= {*map(shape_of, SOURCES.values()), *map(shape_of, TARGETS.values())}

        without_a_filter(hosts, holders)
        with_routes(holders)
        with_forged_packets(holders)
        with_tunnels(hosts, holders)
        holders += with_zones_that_a_host_has_missed(hosts, holders)
        after_a_restart_of_the_other_daemon(hosts, holders)
        with_a_host_of_the_last_release(hosts, holders, Release(LATEST, tmp_path))


def shape_of(zone: Zone) -> tuple[object, ...]:
    """Which labels and flags a zone has. The manual's table has other names."""
    return zone.kind, *map(bool, zone[1:])


def check(datagrams: Collection[Datagram], ttl: int = 64, allows: Callable[[Datagram], bool] = is_allowed) -> None:
    check_datagrams(list(filter(allows, datagrams)), list(filterfalse(allows, datagrams)), ttl)


def outlasting_daemons(holders: Collection[Holder]) -> list[Holder]:
    return [holder for holder in holders if holder.kind not in OF_DAEMONS]


# ── the rounds ───────────────────────────────────────────────────────────────────────────────────


def without_a_filter(hosts: Pair, holders: list[Holder]) -> None:
    """The control: whatever does not arrive in a later round was filtered."""
    datagrams = datagrams_among(outlasting_daemons(holders))
    check_all_arrive(list(filter(is_allowed, datagrams)))  # so the daemons have written their routes
    with ExitStack() as stack:
        for host in hosts:
            stack.enter_context(unfiltered(host))
        check_all_arrive(datagrams)


@contextmanager
def unfiltered(host: Host) -> Iterator[None]:
    """The daemon puts its tables back when it goes on."""
    chains = [f"{program} -w -t {table}" for program in ("iptables", "ip6tables") for table in ("raw", "filter")]
    hooks = dict(zip(chains, ("PREROUTING", "FORWARD") * 2, strict=True))
    assert host.daemon is not None
    with stopped(host.daemon):
        tables = [line for line in shell(host, "nft list tables").splitlines() if "ringipam" in line]
        shell(host, "\n".join(f"nft delete {table}" for table in tables))
        shell(host, "\n".join(f"{command} -I {hook} -j ACCEPT" for command, hook in hooks.items()))
        yield
        shell(host, "\n".join(f"{command} -D {hook} -j ACCEPT" for command, hook in hooks.items()))


def with_routes(holders: list[Holder]) -> None:
    check(datagrams_among(holders))
    check_answers(answers_among(holders))


def with_forged_packets(holders: list[Holder]) -> None:
    """Every source sends with the seal's TTL, under its own address and under others."""
    check(datagrams_among(holders), ttl=255)
    check_none_arrives(list(forgeries_among(holders)), ttl=255)


def with_tunnels(hosts: Pair, holders: list[Holder]) -> None:
    switch_tunnels(hosts, "on")
    check(datagrams_among(holders))
    check_answers(sample_of(answers_among(holders)))
    switch_tunnels(hosts, "off")


def switch_tunnels(hosts: Pair, state: str) -> None:
    def is_switched(host: Host) -> bool:
        return ("dev ringipam-6783" in shell(host, "ip route; ip -6 route")) == (state == "on")

    ringipam(hosts[0], "tunnels", state)
    for host in hosts:
        until(f"{host.name} has its tunnels {state}", partial(is_switched, host), WAIT_S)


def with_zones_that_a_host_has_missed(hosts: Pair, holders: list[Holder]) -> list[Holder]:
    """Return the holders in the new zones."""
    h1, h2 = hosts
    check_all_arrive(list(filter(is_allowed, datagrams_among(holders))))  # so h2 has its direct routes again
    h2.kill_ringipam()
    until("h1 misses h2", lambda: not view(h1, "status")["peers"]["alive"], WAIT_S)
    ringipam(h1, "network", "create", CREATED.name, "--subnet", CREATED.subnets[0])
    apply(h1, plan_of(APPLIED, LATE_TENANT))
    late = [
        build(h1, "guest-hosts", "created", partial(guest, place=CREATED, reach="hosts", families=1)),
        build(h1, "pod", "applied", partial(pod, place=APPLIED)),
        build(h1, "pod", "cole", partial(pod, place=LATE_TENANT)),
        build(h1, "docker", "late", lambda host, name: docker(host, name, LATE_PROJECT)),
    ]
    route_the_stranger(hosts, late)
    check_beside_a_silent_host(outlasting_daemons([*holders, *late]))
    return late


def is_allowed_beside_a_silent_host(datagram: Datagram) -> bool:
    source, zone = datagram.source, datagram.target.addresses[datagram.address]
    if source.host == 2 and zone.network == CREATED.network:  # `create` keeps a silent host out until it has heard
        return False
    if source.host == 2 and zone.project == LATE_PROJECT:  # only a guest's own host keeps it from projects
        return is_allowed(datagram._replace(source=replace(source, reach="hosts")))
    return is_allowed(datagram)


def check_beside_a_silent_host(holders: list[Holder]) -> None:
    check(datagrams_among(holders), allows=is_allowed_beside_a_silent_host)
    awake = [holder for holder in holders if holder.host == 1]
    check_answers(sample_of(answers_among(awake, has_shared_name=False)))


def after_a_restart_of_the_other_daemon(hosts: Pair, holders: list[Holder]) -> None:
    h1, h2 = hosts
    h1.stop_ringipam()
    h1.start_ringipam()
    check_beside_a_silent_host(outlasting_daemons(holders))
    h2.start_ringipam()
    await_ring(hosts)
    check(datagrams_among(holders))
    check_answers(sample_of(answers_among(holders)))


def with_a_host_of_the_last_release(hosts: Pair, holders: list[Holder], release: Release) -> None:
    """Release 0.7 on h2 decides by its own rules within that host."""
    h2 = hosts[1]
    h2.stop_ringipam()
    h2.program = release.program
    h2.start_ringipam()
    await_ring(hosts)
    holders = list(map(beside_the_last_release, holders))
    datagrams = datagrams_among(holders)
    check([sent for sent in datagrams if (sent.source.host, sent.target.host) != (2, 2)], allows=is_allowed_beside_07)
    expected = sample_of(answers_among(holders))
    check_answers({question: answer for question, answer in expected.items() if question.asker.host == 1})


def beside_the_last_release(holder: Holder) -> Holder:
    """Release 0.7 does not tell its Podman networks, so their containers count as pods."""
    if (holder.kind, holder.host) != ("podman", 2):
        return holder
    addresses = {address: zone._replace(project="", is_of_engine=False) for address, zone in holder.addresses.items()}
    return replace(holder, addresses=addresses)


def is_allowed_beside_07(datagram: Datagram) -> bool:
    """That host is trusted without a seal. It keeps neither its guests nor the clients of its VPN from projects."""
    source, zone = datagram.source, datagram.target.addresses[datagram.address]
    if source.host == 2 and zone.project:
        return source.kind == "vpn-client" or is_allowed(datagram._replace(source=replace(source, reach="hosts")))
    return is_allowed(datagram)
