"""Which peers the tunnel's interface gets, against a model of how WireGuard treats prefixes."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from ringipam.core.wire.members import Tunnel
from ringipam.features.routes.requests import TunnelHost
from ringipam.features.routes.tunnel_peers import NOBODY, SILENT_S, TURN_S, Peers
from ringipam.kernel.wireguard import Change, Endpoint, Peer
from ringipam.model.address import Cidr, parse_cidr

OWN = bytes(32)
PREFIXES = [parse_cidr(f"10.32.{number}.0/24") for number in range(6)]
NAMES = "abc"


def host(name: str, key: str | None = None) -> TunnelHost:
    """With the key "", its record says nothing."""
    key = name if key is None else key
    return TunnelHost(name, f"{name}.1", f"{name}:6783", Tunnel(1, 6783, key.encode() * 32) if key else None, True)


def carry_out(there: dict[bytes, set[Cidr]], change: Change) -> None:
    for allowed in there.values():
        allowed.difference_update(change.added)
    there.setdefault(change.key, set()).update(change.added)
    if change.is_removed:
        del there[change.key]


@given(
    st.lists(
        st.tuples(st.sets(st.sampled_from(NAMES)), st.dictionaries(st.sampled_from(PREFIXES), st.sampled_from(NAMES)))
    )
)
def test_the_peers_follow_the_ring_and_a_prefix_that_stays_is_never_missing(steps) -> None:
    peers, there, before = Peers(), {}, {}
    for names, owners in steps:
        prefixes = {name: {prefix for prefix in owners if owners[prefix] == name} for name in {*owners.values()}}
        peers.moved.update(prefix for prefix, _ in owners.items() ^ before.items())
        before = owners
        staying = set().union(*there.values()) & owners.keys()

        for change in peers.changes(OWN, [host(name) for name in names], owners, {}, 0.0):
            carry_out(there, change)
            assert staying <= set().union(*there.values())

        wanted = {name.encode() * 32: prefixes.get(name, set()) for name in names}
        if keyless := set().union(*(prefixes[name] for name in prefixes.keys() - names)):
            wanted[NOBODY] = keyless
        assert there == wanted
        assert not peers.changes(OWN, [host(name) for name in names], owners, {}, 0.0)


def test_after_a_start_a_host_keeps_its_peer_until_it_says_another_key() -> None:
    peers, prefixes = Peers(), {PREFIXES[0]: "a"}
    peers.note({b"a" * 32: Peer(None, 100, {PREFIXES[0]}), b"x" * 32: Peer(None, 100, {PREFIXES[1]})}, 0.0, 100.0)

    assert peers.changes(OWN, [host("a", "")], prefixes, {}, 0.0) == [Change(b"x" * 32, is_removed=True)]
    assert peers.changes(OWN, [host("a", "n")], prefixes, {}, 0.0)[-1] == Change(b"a" * 32, is_removed=True)


def test_the_key_of_a_removed_host_does_not_go_to_its_silent_heir() -> None:
    peers = Peers()
    peers.changes(OWN, [host("a"), host("b", "")], {PREFIXES[0]: "a"}, {}, 0.0)

    peers.changes(OWN, [host("b", "")], {PREFIXES[0]: "b"}, {}, 0.0)

    assert peers.there.keys() == {NOBODY}


def test_endpoints_take_turns_only_while_there_is_no_handshake() -> None:
    peers, endpoints = Peers(), [Endpoint(1, 6783), Endpoint(2, 6783)]

    def set_at(now_s: float) -> list[Endpoint | None]:
        return [change.endpoint for change in peers.changes(OWN, [host("a")], {}, {"a": endpoints}, now_s)]

    assert [set_at(now_s) for now_s in (0, TURN_S - 1, TURN_S)] == [endpoints[:1], [], endpoints[1:]]
    peers.note({b"a" * 32: Peer(Endpoint(3, 40_000), 1_000)}, 15.0, 1_000.0)
    assert set_at(15 + SILENT_S) == []
    assert set_at(16 + SILENT_S) == endpoints[:1]
