"""`--take` drops no user if a message is lost that the owner has sent ahead of its answer (S34)."""

import pytest
from support.holders import leased
from support.keepers import granted_while_cut_off, issued_while_cut_off, part
from support.two_rings import FAR, give_up
from support.verbs import answer, answer_or_refusal

from ringipam.api.cluster import Resolve
from ringipam.api.leases import ClaimAddress, Leases
from ringipam.api.views import ShowConflicts
from ringipam.core.wire.gossip import Ranges
from ringipam.core.wire.leases import StoreLasting
from ringipam.errors import NotReadyError

pytestmark = pytest.mark.long


@pytest.mark.parametrize("wait_ms", [375, 875, 1_375])
def test_s34_take_drops_no_user_if_the_message_with_its_lease_is_lost(wait_ms: int) -> None:
    world = issued_while_cut_off(wait_ms)

    world.network.mend_all()
    world.drop_next(StoreLasting)
    for _ in range(100):
        world.run_for(100)
        if not isinstance(answer_or_refusal(world, "h4", Resolve(FAR[2], FAR[2] + 1, take=True)), NotReadyError):
            break
    world.run_for(60_000)

    shown = [answer(world, host, ShowConflicts()) for host in ("h1", "h2", "h3", "h4", "h6")]
    assert "user:eve" in str([answer(world, "h3", Leases("user:eve")), shown])


@pytest.mark.parametrize("seed", [1_375, 2_875, 4_500])
def test_s34_take_drops_no_user_if_the_message_with_the_claims_is_lost(seed: int) -> None:
    """h3 returns alone. It does not know that h2 has given the address to eve."""
    world, address = granted_while_cut_off(seed)
    world.network.cut_between(["h3"], ["h2", "h7"])
    world.run_for(15_000)
    leased(answer(world, "h2", ClaimAddress("user:eve", address, 27, 5_000)))
    give_up(world)
    world.run_for(15_000)

    part(world, "h2", "h7")
    world.drop_next(Ranges)
    for _ in range(1_000):
        world.run_for(10)
        if not isinstance(answer_or_refusal(world, "h4", Resolve(address, address + 1, take=True)), NotReadyError):
            break
    world.network.mend_all()
    world.run_for(60_000)

    shown = [answer(world, host, ShowConflicts()) for host in world.hosts]
    assert "user:eve" in str([answer(world, "h2", Leases("user:eve")), shown])
