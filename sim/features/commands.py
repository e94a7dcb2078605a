"""Runs a request that combines others (`Request.send`) on a simulated host, as its daemon would."""

from collections.abc import Callable, Generator
from types import coroutine
from typing import Any

from ringipam.api.request import Answer, Verb, as_json
from ringipam.errors import RingIpamError
from sim.assembly import World
from sim.world.requests import Request

LOOK_MS = 20


@coroutine
def _ask(verb: Verb) -> Generator[Verb, Answer, Answer]:
    return (yield verb)


def send(world: World, host: str, verb: Verb, then: Callable[[Any], None]) -> None:
    """Call `then` with the answer or the error, or with None if the daemon has crashed."""

    async def whole() -> Answer:
        return await verb.send(_ask)

    steps, life = whole(), world.hosts[host].life

    def go_on(answer: Answer) -> None:
        try:
            step = steps.throw(answer) if isinstance(answer, RingIpamError) else steps.send(answer)
        except StopIteration as end:
            then(as_json(end.value))
        except RingIpamError as error:
            then(error)
        else:
            world.loop.after(1, look, world.ask(host, step))

    def look(request: Request) -> None:
        if request.open:
            world.loop.after(LOOK_MS, look, request)
        elif request.lost or world.hosts[host].life != life:
            steps.close()
            then(None)
        else:
            go_on(request.typed_answer)

    go_on(None)
