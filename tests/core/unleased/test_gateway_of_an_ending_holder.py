"""A gateway whose holder ends while the members are asked is kept from users like any other (S37)."""

from support.holders import leased
from support.verbs import answer, refusal
from support.worlds import world_of

from ringipam.api.host import CheckGateway, GatewayAllowed
from ringipam.api.leases import Allocate, ClaimAddress, Release
from ringipam.errors import RequestTimeoutError


def test_no_user_claims_it() -> None:
    world = world_of(3, checked=False)
    address = leased(answer(world, "h1", Allocate("c", None, 5_000))).at
    world.network.slow("h2", "h1", 500)
    check = world.ask("h1", CheckGateway(address))
    answer(world, "h1", Release("c"))
    world.run_for(2_000)
    assert isinstance(check.answer, GatewayAllowed)

    refusal(world, "h1", ClaimAddress("user:bob", address, 24, 3_000), RequestTimeoutError, "as a gateway")
