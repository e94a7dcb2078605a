"""A long campaign needs no more memory than a short one."""

import gc
import weakref

import pytest

from ringipam.api.leases import Release
from ringipam.errors import NotFoundError
from sim.assembly import World


@pytest.mark.long
def test_a_world_in_which_a_request_was_refused_is_freed() -> None:
    world = World(hosts=1)
    request = world.ask("h1", Release("nobody"))
    world.run_for(5_000)
    assert isinstance(request.answer, NotFoundError)
    remains = weakref.ref(world)

    del world, request
    gc.collect()

    assert remains() is None
