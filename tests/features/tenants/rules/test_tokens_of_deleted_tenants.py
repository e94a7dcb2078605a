"""Deleting a tenant ends its tokens for good, also for a later tenant of that name."""

from dataclasses import replace

from support.verbs import answer, cut_off, restart, until
from support.worlds import world_of
from token_worlds import accepts, apply, caller, id_of, plan, storing

from ringipam.features.tenants.requests import ShowTokens
from sim.assembly import World

BOTH = plan(acme=["a"], globex=["b"])


def test_only_the_tokens_of_the_deleted_tenant_end_and_new_ones_work() -> None:
    world = world_of(2)
    apply(world, BOTH)
    for number, tenant in enumerate(("acme", "globex", None), 1):
        answer(world, "h1", storing(number, tenant=tenant))

    apply(world, plan(globex=["b", "c"]))
    assert caller(world, "h1", 1) is None
    apply(world, BOTH)
    answer(world, "h1", storing(4, tenant="acme"))
    apply(world, plan(acme=["a", "c"], globex=["b"]))
    world.run_for(2_000)
    restart(world, "h2", run_ms=5_000)

    for host in "h1", "h2":
        assert [accepts(world, host, number) for number in (1, 2, 3, 4)] == [False, True, True, True]
        assert {token["id"] for token in answer(world, host, ShowTokens())["tokens"]} == set(map(id_of, (2, 3, 4)))


def test_a_token_ends_that_a_host_has_made_while_it_was_cut_off() -> None:
    world = world_of(3)
    apply(world, BOTH)
    world.run_for(2_000)
    cut_off(world, "h3")
    apply(world, plan(globex=["b"]))
    apply(world, BOTH)
    answer(world, "h3", storing(tenant="acme"))

    world.network.mend_all()
    until(world, lambda: caller(world, "h3") is None, 30_000)
    world.run_for(10_000)
    assert [caller(world, host) for host in ("h1", "h2", "h3")] == [None] * 3


def test_tokens_that_an_earlier_release_has_left_end_when_the_name_is_used_again() -> None:
    world = world_of(2)
    apply(world, BOTH)
    answer(world, "h1", storing(tenant="acme"))
    peer = world.hosts["h1"].peer
    assert peer is not None
    peer.shared.change({"tenant/acme": ""})

    apply(world, BOTH)

    assert caller(world, "h1") is None


def eager_world() -> World:
    """Three hosts that forget each deletion as soon as they can."""
    world = world_of(3)
    for host in world.hosts.values():
        host.settings = replace(host.settings, forget_from=1)
        restart(world, host.name, run_ms=3_000)
    return world


def test_a_deleted_tenant_leaves_no_document_and_no_token_of_a_host_that_was_cut_off() -> None:
    world = eager_world()
    apply(world, BOTH)
    world.run_for(2_000)
    cut_off(world, "h3")
    apply(world, plan(globex=["b"]))
    answer(world, "h3", storing(tenant="acme"))

    world.network.mend_all()
    world.run_for(60_000)

    for host in world.hosts.values():
        assert [name for name in host.disk.durable.documents if "acme" in name or "token/" in name] == []
    apply(world, BOTH)
    answer(world, "h1", storing(2, tenant="acme"))
    assert [accepts(world, "h1", number) for number in (1, 2)] == [False, True]


def test_tokens_that_an_earlier_release_has_left_end_also_if_their_tenant_is_forgotten() -> None:
    world = eager_world()
    apply(world, BOTH)
    answer(world, "h1", storing(tenant="acme"))
    peer = world.hosts["h1"].peer
    assert peer is not None
    peer.shared.change({"tenant/acme": ""})
    until(world, lambda: "tenant/acme" not in peer.shared.documents, 20_000)

    apply(world, BOTH)

    assert caller(world, "h1") is None


def test_a_host_that_has_a_token_before_its_tenant_does_not_end_it_with_the_same_plan(monkeypatch) -> None:
    world = world_of(3)
    shared = world.hosts["h3"].peer.shared
    learn = shared.learn

    def learn_others(versions, *rest) -> None:
        learn([version for version in versions if not version.name.startswith("tenant/")], *rest)

    with monkeypatch.context() as slow:
        slow.setattr(shared, "learn", learn_others)
        apply(world, BOTH)
        answer(world, "h1", storing(tenant="acme"))
        world.run_for(2_000)

    apply(world, BOTH, "h3")
    world.run_for(5_000)

    assert accepts(world, "h1")
