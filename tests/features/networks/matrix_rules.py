"""What the matrix expects: both functions of model/zones.py, a guest's `reach`, and the policy DROP for strangers."""

from collections.abc import Collection, Iterator
from ipaddress import ip_address

from matrix_holders import ENGINES, SHARED, Holder
from matrix_probes import Datagram, Question, family_of

from ringipam.model.lease import LASTING
from ringipam.model.zones import MASQUERADED, Kind, Named, Zone, find, may_reach

DOMAIN = "ringipam.internal."
SAMPLE_STEP = 17
Answers = dict[Question, frozenset[str]]


def datagrams_among(holders: Collection[Holder]) -> list[Datagram]:
    """One for each pair of holders and each address of the target, if the source has its family."""
    return [
        Datagram(source, target, address)
        for source in holders
        for target in holders
        for address in target.addresses
        if source.is_source and target.is_target and source is not target
        if family_of(address) in map(family_of, source.addresses)
    ]


def is_allowed(datagram: Datagram) -> bool:
    source, target = datagram.source, datagram.target
    zone = target.addresses[datagram.address]
    if not source.host:
        return zone.kind is not Kind.INSIDE
    if not (_reach_lets_out(source, target, zone) and _reach_lets_in(source, target)):
        return False
    return any(may_reach(own, zone) for own in source.zones)


def _reach_lets_out(source: Holder, target: Holder, zone: Zone) -> bool:
    is_on_the_lan = not target.host
    return source.reach == "hosts" or zone.kind is Kind.INSIDE or (is_on_the_lan and source.reach == "outside")


def _reach_lets_in(source: Holder, target: Holder) -> bool:
    """Only containers and hosts reach a closed guest. What another host has masqueraded has a host's address."""
    if target.reach == "hosts" or source.host != target.host or source.zones != {MASQUERADED}:
        return True
    return source.kind == "ordinary-docker" and target.reach == "outside"


def forgeries_among(holders: Collection[Holder]) -> Iterator[Datagram]:
    """Each container poses as those that reach a target which it may not: as both hosts, and as a container of each.

    With direct routes, a machine on the LAN can do that, so none tries.
    """
    datagrams = datagrams_among(holders)
    admitted: dict[str, dict[tuple[int, bool], str]] = {}
    for source, _, address, _ in filter(is_allowed, datagrams):
        own = next(own for own in source.addresses if family_of(own) == family_of(address))
        kind = source.addresses[own].kind
        if kind in (Kind.HOST, Kind.INSIDE):
            admitted.setdefault(address, {}).setdefault((source.host, kind is Kind.HOST), own)
    for datagram in datagrams:
        if datagram.source.host and not is_allowed(datagram):
            yield from (datagram._replace(forged=forged) for forged in admitted[datagram.address].values())


def answers_among(holders: Collection[Holder], *, has_shared_name: bool = True) -> Answers:
    """Each holder on a host asks for every name, for the shared name in each network, and for every address."""
    named = [holder for holder in holders if holder.has_name]
    networks = sorted({zone.network for holder in holders for zone in holder.zones} - {""})
    shared = [record for holder in named if holder.has_shared_name for record in _records(holder, is_shared=True)]
    expected = {}
    for asker in holders:
        if not (asker.host and asker.is_source):
            continue
        for holder in named:
            expected |= _addresses(asker, holder.name, _records(holder), "A")
            expected |= _names(asker, holder)
        if not has_shared_name:
            continue
        expected |= _addresses(asker, SHARED, shared, "A")
        expected |= _addresses(asker, SHARED, shared, "AAAA")
        for network in networks:
            expected |= _addresses(asker, f"{SHARED}.{network}", shared, "A", network)
    return expected


def _sight(asker: Holder) -> set[Zone]:
    """A question is not masqueraded. So the server cannot tell the client of a VPN from a neighbour that has routes."""
    return {Zone(Kind.OUTSIDE, is_foreign=True)} if asker.kind == "vpn-client" else asker.zones


def sample_of(expected: Answers) -> Answers:
    """All questions for the shared name, and some of the others. Each answer costs the daemon a millisecond."""
    shared = (question for question in expected if question.name.startswith(f"{SHARED}."))
    chosen = {*shared, *list(expected)[::SAMPLE_STEP]}
    return {question: answer for question, answer in expected.items() if question in chosen}


def _records(holder: Holder, *, is_shared: bool = False) -> list[Named[str]]:
    is_alias = is_shared and holder.kind in ENGINES
    is_lasting = holder.kind in (*LASTING, "device")
    return [Named(zone, address, is_alias, is_lasting) for address, zone in holder.addresses.items()]


def _addresses(asker: Holder, name: str, records: list[Named[str]], record_type: str, network: str = "") -> Answers:
    found = (record.value for record in find(_sight(asker), records, network))
    of_the_family = frozenset(address for address in found if (":" in address) == (record_type == "AAAA"))
    return {Question(asker, f"{name}.{DOMAIN}", record_type): of_the_family}


def _names(asker: Holder, holder: Holder) -> Answers:
    """A host finds the holders of a network only with the network's name."""
    expected = {}
    for record in _records(holder):
        names = set()
        if find(_sight(asker), [record]):
            names.add(f"{holder.name}.{DOMAIN}")
        elif record.zone.network and find(_sight(asker), [record], record.zone.network):
            names.add(f"{holder.name}.{record.zone.network}.{DOMAIN}")
        expected[Question(asker, ip_address(record.value).reverse_pointer, "PTR")] = frozenset(names)
    return expected
