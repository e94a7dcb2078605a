"""Which of its pools serves a tenant's request that names no pool and no subnet."""

import pytest
import trio
from support.verbs import answer, answer_or_refusal
from support.worlds import world_of
from token_worlds import apply, caller, plan, storing

from ringipam.api.cluster import AddRange
from ringipam.api.leases import Allocate, AllocateBlock, Leased, Release
from ringipam.errors import NoSpaceError, OutOfRangeError, RingIpamError
from ringipam.features.tenants.confinement import TenantAsker
from ringipam.model.address import parse_range
from ringipam.model.closed import DRAINING

SMALL = {"a": {"cidr": "10.0.0.8/30"}, "b": {"cidr": "10.0.0.200/30"}, "c": {"cidr": "10.0.0.16/30"}}
"""Each has two addresses. In a ring of two, one host owns `a` and `c`, and the other host owns `b`."""


class Acme:
    """A simulated cluster whose only tenant has these pools, in this order."""

    def __init__(self, pools, *ranges, hosts=1):
        self.world = world_of(hosts, checked=False)  # the checkers know requests for one pool only
        self.pools = pools
        for one in ranges:
            self.operate(AddRange(parse_range(one), 5_000))
        assert apply(self.world, plan(pools, acme=list(pools)))["changes"]
        self.operate(storing(tenant="acme"))

    def operate(self, verb):
        assert not isinstance(found := answer(self.world, "h1", verb), RingIpamError), found
        self.world.run_for(3_000)

    def drain(self, text):
        from ringipam.features.retiring.requests import MarkRange

        self.operate(MarkRange(parse_range(text), DRAINING))

    def ask(self, verb, host="h1"):
        world = self.world

        class Node:
            async def ask(self, verb):
                if isinstance(found := answer_or_refusal(world, host, verb), RingIpamError):
                    raise found
                return found

        return trio.run(TenantAsker(caller(world, host).scope, Node()).ask, verb)

    def allocate(self, holder, host="h1", pool=""):
        return self.ask(Allocate(holder, None, 10_000, pool=pool), host).lease

    def block(self, holder, prefix_len):
        return self.ask(AllocateBlock(holder, prefix_len, None, 10_000)).lease

    def pool_of(self, lease):
        [name] = [name for name, pool in self.pools.items() if lease.at in parse_range(pool["cidr"]).range]
        return name


@pytest.mark.parametrize("host", ["h1", "h2"])
def test_each_pool_is_used_up_before_the_next_whoever_owns_it(host):
    acme = Acme(SMALL, hosts=2)

    assert [acme.pool_of(acme.allocate(f"c{number}", host)) for number in range(6)] == list("aabbcc")
    with pytest.raises(NoSpaceError):
        acme.allocate("too-many", host)


@pytest.mark.parametrize("holder", ["web", "user:bob"])
def test_a_holder_keeps_its_address_of_the_second_pool_when_the_first_has_room_again(holder):
    acme = Acme(SMALL)
    first = [acme.allocate(name) for name in ("x", "y")]
    lease = acme.allocate(holder)
    assert acme.ask(Release("x")).leases == (first[0],)
    acme.world.run_for(40_000)

    assert (acme.pool_of(lease), acme.allocate(holder).lease) == ("b", lease.lease)
    assert acme.allocate("new").address == first[0].address


def test_requests_of_one_holder_that_wait_together_get_one_address():
    acme = Acme(SMALL, hosts=2)
    assert [acme.pool_of(acme.allocate(name)) for name in ("x", "y")] == ["a", "a"]
    verb = Allocate("acme/web", None, 10_000, pool="a", next_pools=("b", "c"))

    requests = [acme.world.ask("h1", verb) for _ in range(3)]
    acme.world.run_for(10_000)

    assert all(isinstance(one.answer, Leased) for one in requests)
    assert len({one.answer.lease.lease for one in requests}) == 1


def test_a_request_that_names_a_pool_stays_in_that_pool():
    acme = Acme(SMALL)
    named = acme.allocate("web", pool="b")
    assert acme.allocate("web") == named

    in_first = acme.allocate("web", pool="a")
    assert (acme.pool_of(in_first), acme.allocate("web")) == ("a", in_first)
    assert acme.pool_of(acme.allocate("x")) == "a"
    with pytest.raises(NoSpaceError):
        acme.allocate("y", pool="a")


def test_pools_of_devices_of_other_hosts_and_of_the_other_family_are_passed_over():
    pools = {
        "devices": {"cidr": "10.0.0.32/30", "managed": False},
        "elsewhere": {"cidr": "10.0.0.36/30", "hosts": ["edge"]},
        "six": {"cidr": "fd00:1::/120"},
        "a": SMALL["a"],
    }
    acme = Acme(pools, "fd00:1::/64")
    assert acme.pool_of(acme.allocate("web", pool="six")) == "six"

    assert [acme.pool_of(acme.allocate(name)) for name in ("web", "x")] == ["a", "a"]
    with pytest.raises(NoSpaceError):
        acme.allocate("y")
    with pytest.raises(OutOfRangeError, match="the pool devices is not managed"):
        acme.allocate("z", pool="devices")


def test_blocks_come_from_the_next_pool_that_has_room_for_them():
    acme = Acme({"tiny": SMALL["a"], "b": {"cidr": "10.0.0.192/28"}, "c": {"cidr": "10.0.0.64/28"}}, hosts=2)

    blocks = [acme.block(f"rack{number}", 29) for number in range(3)]
    assert list(map(acme.pool_of, blocks)) == ["b", "b", "c"]
    assert acme.block("rack2", 29) == blocks[2]
    with pytest.raises(OutOfRangeError, match=r"no blocks of /27 in 10.0.0.8/30 or 10.0.0.192/28 or 10.0.0.64/28"):
        acme.block("large", 27)


@pytest.mark.feature("retiring")
def test_holders_keep_their_addresses_in_a_draining_pool_and_new_holders_get_none_there():
    pools = {"old": {"cidr": "10.0.0.64/27"}, "six": {"cidr": "fd00:1::/120"}, "new": {"cidr": "10.1.0.8/30"}}
    acme = Acme(pools, "10.1.0.0/24", "fd00:1::/64")

    def leases():
        return [one.lease for one in (acme.allocate("web"), acme.allocate("user:bob"), acme.block("rack", 30))]

    before = leases()
    acme.drain("10.0.0.0/24")

    assert leases() == before
    assert [acme.pool_of(acme.allocate(name)) for name in ("x", "y")] == ["new", "new"]
    with pytest.raises(NoSpaceError):
        acme.allocate("z")
    assert acme.pool_of(acme.allocate("z", pool="old")) == "old"


@pytest.mark.feature("retiring")
def test_draining_pools_serve_a_tenant_that_has_no_other():
    acme = Acme(SMALL, "10.1.0.0/24")
    acme.drain("10.0.0.0/24")

    assert [acme.pool_of(acme.allocate(f"c{number}")) for number in range(3)] == list("aab")
