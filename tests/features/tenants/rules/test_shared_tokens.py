"""A token works on all hosts until it is revoked or expires, and a host that may have missed that accepts none."""

import pytest
from support.verbs import answer, refusal, submit, until
from support.worlds import world_of
from token_worlds import WAITS, accepts, apply, caller, id_of, plan, storing

from ringipam.api.cluster import Leave
from ringipam.errors import FencedError, NotFoundError, NotReadyError, RequestError
from ringipam.features.tenants.requests import RevokeToken, ShowTokens

HOSTS = "h1", "h2", "h3"


def test_a_token_works_on_other_hosts_within_2_s_and_stops_within_2_s():
    world = world_of(3)

    submit(world, "h1", storing())
    until(world, lambda: all(accepts(world, host) for host in HOSTS), 2_000)
    assert caller(world, "h2", secret=bytes(32)) is None

    request = world.ask("h2", RevokeToken(id_of(1)))
    until(world, lambda: not request.open, 2_000)
    assert request.answer == {"id": id_of(1)}
    assert [caller(world, host) for host in HOSTS] == [None] * 3
    assert answer(world, "h3", ShowTokens()) == {"tokens": []}


def test_a_revocation_in_a_partition_names_the_silent_host_and_counts_there_after_healing():
    world = world_of(3)
    answer(world, "h1", storing())
    world.run_for(2_000)
    world.cut("h1", "h3")
    world.cut("h2", "h3")

    error = refusal(world, "h1", RevokeToken(id_of(1)), NotReadyError)

    assert error.details == {"hosts": ["h3"]}
    assert "is revoked, but may still work on some hosts: no answer from h3" in error.message
    assert [accepts(world, host) for host in HOSTS] == [False, False, True]
    world.heal()
    until(world, lambda: caller(world, "h3") is None, 60_000, 500)
    world.run_for(10_000)
    assert answer(world, "h1", RevokeToken(id_of(1))) == {"id": id_of(1)}


@pytest.mark.parametrize("restarted", [("h3",), HOSTS])
def test_a_host_that_was_off_never_accepts_a_token_that_was_revoked_meanwhile(restarted):
    """With so many tokens, the comparison has several pieces."""
    world, revoked = world_of(3, checked=False), range(0, 300, 15)
    for number in range(300):
        submit(world, "h1", storing(number))
    world.run_for(3_000)
    world.crash("h3")
    for number in revoked:
        submit(world, "h1", RevokeToken(id_of(number)), may_fail=NotReadyError)
    world.run_for(20_000)
    for host in restarted[:-1]:
        world.crash(host)
    for host in restarted:
        world.restart(host)

    assert caller(world, "h3") == WAITS
    until(world, lambda: caller(world, "h3") != WAITS, 20_000)
    assert [number for number in range(300) if not accepts(world, "h3", number)] == list(revoked)


def test_a_host_that_starts_without_its_members_accepts_no_token_but_a_lone_host_does():
    world, lone = world_of(2), world_of(1)
    for one in world, lone:
        answer(one, "h1", storing())
        one.run_for(2_000)
        for host in one.hosts:
            one.crash(host)
        one.restart("h1")
        one.run_for(10_000)

    assert caller(world, "h1") == WAITS
    refusal(world, "h1", RevokeToken(id_of(2)), NotReadyError)
    assert accepts(lone, "h1")


def test_a_host_that_has_left_accepts_no_token():
    world = world_of(3)
    answer(world, "h1", storing())
    world.run_for(2_000)

    answer(world, "h3", Leave(timeout_ms=15_000))

    assert caller(world, "h3") == WAITS
    refusal(world, "h3", storing(2), FencedError)


def test_a_token_expires():
    world = world_of(1)
    answer(world, "h1", storing(expires_in=10))
    assert accepts(world, "h1")

    world.run_for(10_000)

    assert caller(world, "h1") is None
    assert answer(world, "h1", ShowTokens())["tokens"][0]["expired"]


def test_a_token_with_an_unknown_restriction_is_void():
    world = world_of(1, checked=False)
    answer(world, "h1", storing())
    shared, name = world.hosts["h1"].peer.shared, f"token/{id_of(1)}"

    shared.change({name: shared.contents[name].replace("{", '{"from":"10.1.0.0/16",')})

    assert caller(world, "h1") is None


def test_unknown_tokens_and_tenants_are_named():
    world = world_of(1)
    apply(world, plan(acme=["a"]))

    refusal(world, "h1", RevokeToken(id_of(1)), NotFoundError)
    assert (
        refusal(world, "h1", storing(tenant="acne"), NotFoundError).message
        == "there is no tenant 'acne': did you mean `acme`?"
    )


def test_the_number_of_tokens_is_limited(monkeypatch):
    monkeypatch.setattr("ringipam.features.tenants.rules.TOKENS_MAX", 2)
    monkeypatch.setattr("ringipam.features.tenants.rules.EVER_MAX", 3)
    world = world_of(1)
    answer(world, "h1", storing(1))
    answer(world, "h1", storing(2))

    refusal(world, "h1", storing(3), RequestError, "there are 2 tokens, which is the limit")
    answer(world, "h1", RevokeToken(id_of(1)))
    assert answer(world, "h1", storing(3))["id"] == id_of(3)
    answer(world, "h1", RevokeToken(id_of(2)))
    refusal(world, "h1", storing(4), RequestError, "3 tokens with the revoked ones, which is the limit")
