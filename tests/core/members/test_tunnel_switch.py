"""The switch of the tunnels, and the lease of a host's address in them (S44). The tests take the daemons' part."""

from dataclasses import replace

import pytest
from support.holders import leased
from support.verbs import accepted, answer, refusal, submit, until, warnings

from ringipam.api.cluster import Leave, Prime
from ringipam.api.leases import Allocate, Reconcile, Release
from ringipam.api.views import ShowStatus
from ringipam.core.wire.members import Tunnel
from ringipam.errors import NotReadyError, RequestError, RequestTimeoutError
from ringipam.features.routes.requests import FindRoutes, ReleaseTunnelAddress, SwitchTunnels, TellTunnel
from ringipam.model.lease import STATIC, TUNNEL, VIA, check_new_holder
from sim.assembly import World

ON, OFF = SwitchTunnels("on", 5_000), SwitchTunnels("off", 5_000)


def ring(*, checked: bool = True, **settings: dict[str, object]) -> World:
    """Three hosts that keep routes, with further settings by host."""
    world = World(hosts=3, start=False, checked=checked)
    for name, host in world.hosts.items():
        host.settings = replace(host.settings, **{"routes": "direct", **settings.get(name, {})})
        host.start()
    answer(world, "h1", Prime(10_000))
    world.run_for(4_000)
    return world


def states(world: World) -> set[str]:
    world.run_for(1_000)
    return {answer(world, name, FindRoutes()).tunnels.state for name in world.hosts}


def switch_on(world: World, verb: SwitchTunnels = ON, **said: dict[str, object]):
    """Each daemon in `said` makes its interface, and says these things of it."""
    request = world.ask("h1", verb)
    assert states(world) == {"trying"}
    for name, fields in said.items():
        switch = answer(world, name, FindRoutes()).tunnels.switch
        answer(world, name, TellTunnel(Tunnel(switch, 6783, name.encode() * 16)._replace(**fields)))
    until(world, lambda: not request.open, 10_000)
    return request.answer


def test_a_ring_has_tunnels_only_if_a_founder_asks_for_them() -> None:
    assert states(ring()) == {"off"}
    assert states(ring(h1={"tunnels": True}, h2={"tunnels": True}, h3={"tunnels": True})) == {"on"}


def ring_with_a_late_wish() -> World:
    """h1 gets --tunnels after the ring has formed without them."""
    world = ring()
    world.crash("h1")
    world.hosts["h1"].settings = replace(world.hosts["h1"].settings, tunnels=True)
    world.restart("h1")
    world.run_for(5_000)
    return world


def withholding(world: World) -> list[str]:
    world.run_for(1_000)
    return [name for name in world.hosts if answer(world, name, FindRoutes()).tunnels.is_withholding]


def test_the_option_in_a_running_ring_withholds_packets_until_the_tunnels_are_on() -> None:
    world = ring_with_a_late_wish()
    assert (states(world), withholding(world)) == ({"off"}, ["h1"])
    assert "its containers reach no other host: run `ringipam tunnels on`" in warnings(world, "h1")

    request = submit(world, "h2", ON, may_fail=NotReadyError)
    assert (states(world), withholding(world)) == ({"trying"}, ["h1"])
    until(world, lambda: not request.open, 10_000)
    assert (states(world), withholding(world)) == ({"off"}, ["h1"]), "a failed attempt is nobody's decision"

    accepted(switch_on(world, h1={}, h2={}, h3={}))
    assert (states(world), withholding(world)) == ({"on"}, [])


def test_tunnels_off_allows_plain_packets_also_in_a_ring_that_never_had_tunnels() -> None:
    world = ring_with_a_late_wish()

    assert [answer(world, "h1", OFF)["changed"] for _ in range(2)] == [True, False]
    world.crash("h1")
    world.restart("h1")
    world.run_for(5_000)

    assert withholding(world) == []
    assert "nothing between containers is encrypted: run `ringipam tunnels on`" in warnings(world, "h1")


def test_tunnels_are_on_once_all_hosts_with_routes_have_shaken_hands_and_off_on_request() -> None:
    world = ring(h3={"routes": "off"})

    found = switch_on(world, h1={}, h2={})
    assert found["changed"]
    assert found["warnings"] == ["nothing is encrypted to or from containers on h3, because of --routes off"]
    assert states(world) == {"on"}
    assert not answer(world, "h2", ON)["changed"]
    assert [answer(world, "h2", OFF)["changed"] for _ in range(2)] == [True, False]
    assert states(world) == {"off"}


@pytest.mark.parametrize(
    ("third", "named"),
    [
        ({"h3": {"silent": ("h2",)}}, "h3 has no handshake with h2 (open UDP port 6783"),
        ({"h3": {"key": b"", "problem": "the kernel has no WireGuard"}}, "h3 has no tunnel (the kernel"),
        ({}, "no answer from h3"),
    ],
)
def test_a_host_without_a_tunnel_is_named_and_only_force_cuts_it_off(third: dict, named: str) -> None:
    world = ring()

    error = switch_on(world, h1={}, h2={}, **third)
    assert isinstance(error, NotReadyError)
    assert named in error.message
    assert states(world) == {"off"}

    assert named in switch_on(world, SwitchTunnels("on", 5_000, force=True), h1={}, h2={}, **third)["warnings"][0]
    assert states(world) == {"on"}


def test_what_hosts_have_said_in_an_earlier_attempt_does_not_count() -> None:
    world = ring()
    accepted(switch_on(world, h1={}, h2={}, h3={}))
    answer(world, "h1", OFF)

    assert "no answer from h2" in switch_on(world, h1={}, h3={}).message


@pytest.mark.parametrize("settings", [{"insecure": True}, {"routes": "export"}], ids=str)
def test_not_even_force_gives_tunnels_that_would_protect_nothing(settings: dict) -> None:
    world = ring(h1=settings)

    refusal(world, "h1", SwitchTunnels("on", 5_000, force=True), RequestError)
    assert states(world) == {"off"}


def test_only_the_host_that_began_an_attempt_ends_it_after_a_crash() -> None:
    world = ring()
    submit(world, "h1", SwitchTunnels("on", 30_000))
    assert states(world) == {"trying"}
    world.crash("h1")
    world.run_for(60_000)
    assert "h1 has not finished trying the tunnels" in warnings(world, "h2")

    world.restart("h1")
    world.run_for(5_000)

    assert states(world) == {"off"}


def test_a_host_that_ends_its_attempt_late_leaves_the_tunnels_on_and_force_still_tests_the_others() -> None:
    world = ring()
    submit(world, "h3", SwitchTunnels("on", 30_000))
    assert states(world) == {"trying"}
    world.crash("h3")
    world.run_for(60_000)
    request = world.ask("h1", SwitchTunnels("on", 10_000, force=True))
    until(world, lambda: not request.open, 30_000)
    assert "no answer from h1, h2" in " ".join(request.answer["warnings"])

    world.restart("h3")
    world.run_for(10_000)

    assert states(world) == {"on"}


def test_a_ring_in_which_no_host_keeps_routes_gets_no_tunnels() -> None:
    world = ring(**{name: {"routes": "off"} for name in ("h1", "h2", "h3")})

    refusal(world, "h1", ON, NotReadyError, "all hosts run with --routes off")
    assert states(world) == {"off"}


def test_a_new_host_does_not_take_the_tunnels_for_off_before_it_has_heard_of_them() -> None:
    world = ring(checked=False, **{name: {"tunnels": True} for name in ("h1", "h2", "h3")})
    host, seen = world.add_host("h4", "observer", ["h1:6783"]), set()
    if not host.up:
        host.start()

    for _ in range(600):
        world.run_for(1)
        wanted = answer(world, "h4", FindRoutes()).tunnels
        seen.add(wanted.state if wanted.is_known else "unknown")

    assert seen == {"unknown", "on"}


def test_only_the_daemon_ends_the_lease_of_the_tunnel() -> None:
    world = ring(checked=False)  # the checkers know only the releases of users
    lease = leased(answer(world, "h2", Allocate(TUNNEL, None, 5_000, STATIC, {VIA: TUNNEL})))

    for verb in Release(TUNNEL), Release(TUNNEL, lease=lease.lease):
        refusal(world, "h2", verb, RequestError, "in its tunnel")
    assert not answer(world, "h2", Reconcile(frozenset(), 0)).leases
    refusal(world, "h2", Leave(3_000, drop_leases=True), RequestTimeoutError, "removed from its tunnel")
    assert list(world.hosts["h2"].disk.durable.leases.values()) == [lease]

    answer(world, "h2", ReleaseTunnelAddress(lease.lease))
    until(world, lambda: answer(world, "h2", ShowStatus())["state"] == "left", 20_000, 500)
    with pytest.raises(RequestError):
        check_new_holder(TUNNEL)


def test_a_missing_handshake_also_names_advertise() -> None:
    error = switch_on(ring(), h1={}, h2={}, h3={"silent": ("h2",)})

    assert isinstance(error, NotReadyError)
    assert "--advertise" in error.message
