"""The words with which tests drive the core, in a simulated `World` or as a `Solo`.

The core returns a refusal as a value. These calls raise instead, so that a refused step cannot pass unnoticed.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from ringipam.api.request import Answer, Verb
from ringipam.api.views import ShowStatus
from ringipam.errors import RingIpamError
from ringipam.model.forming import Init, Mode

if TYPE_CHECKING:  # the fuzzer uses `Solo` without the simulator
    from sim.assembly import World
    from sim.world.requests import Request

Errors = type[RingIpamError] | tuple[type[RingIpamError], ...]

LIMIT_MS = 20_000
OBSERVER = Init(Mode.OBSERVER)


def accepted(found: Answer, may_fail: Errors = ()) -> Any:
    """Return an answer that is no refusal, or a refusal of a kind that `may_fail` names."""
    if not isinstance(found, may_fail):
        assert not isinstance(found, RingIpamError), f"refused with {type(found).__name__}: {found}"
    return found


def refused[E: RingIpamError](found: Answer, kind: type[E], words: str = "") -> E:
    """Return an answer that is a refusal of this kind, with `words` in its message."""
    assert isinstance(found, kind), f"expected {kind.__name__}, not {found!r}"
    assert words in found.message
    return found


def answer(world: World, host: str, verb: Verb, limit_ms: int = LIMIT_MS, *, may_fail: Errors = ()) -> Any:
    """Send a request and wait for its answer. A refusal fails the test, unless `may_fail` names its kind."""
    return accepted(answer_or_refusal(world, host, verb, limit_ms), may_fail)


def refusal[E: RingIpamError](
    world: World, host: str, verb: Verb, kind: type[E], words: str = "", limit_ms: int = LIMIT_MS
) -> E:
    """Send a request that must be refused with this kind of error, and with `words` in the message."""
    return refused(answer_or_refusal(world, host, verb, limit_ms), kind, words)


def answer_or_refusal(world: World, host: str, verb: Verb, limit_ms: int = LIMIT_MS) -> Any:
    """Send a request that may go either way. The caller must look at the result."""
    request = world.ask(host, verb)
    until(world, lambda: not request.open, limit_ms)
    assert request.answered_ms is not None, f"{host} was down, or went down before it answered {verb}"
    return request.answer


def submit(world: World, host: str, verb: Verb, *, may_fail: Errors = ()) -> Request:
    """Send a request without waiting. A refusal fails the test when it comes, unless `may_fail` names its kind."""
    assert world.hosts[host].up, f"{host} is down"
    request = world.ask(host, verb)

    def check(answered: Request) -> None:
        if answered is request:
            world.listeners = [other for other in world.listeners if other is not check]
            is_expected = isinstance(request.answer, may_fail) or not isinstance(request.answer, RingIpamError)
            assert is_expected, f"{host} refused {verb}: {request.answer!r}"

    if request.open:
        world.listeners.append(check)
    else:
        check(request)
    return request


def until(world: World, condition: Callable[[], Any], limit_ms: int, step_ms: int = 0) -> None:
    """Run until the condition is true. It is asked every `step_ms`, or after every event."""
    assert world.run_until(condition, limit_ms, step_ms), f"it did not happen within {limit_ms} ms"


def warnings(world: World, host: str, about: str = "") -> str:
    """The warnings of a host that contain `about`, one on each line."""
    return _lines(answer(world, host, ShowStatus()), about)


def cut_off(world: World, host: str, *, run_ms: int = 0) -> None:
    """Cut all links of a host, then run for `run_ms`. `world.network.mend_all()` ends the cut."""
    for other in sorted(world.hosts.keys() - {host}):
        world.cut(host, other)
    _run(world, run_ms)


def restart(world: World, host: str, *, run_ms: int = 0) -> None:
    """Kill a host's daemon and start it again, then run for `run_ms`."""
    world.crash(host)
    world.restart(host)
    _run(world, run_ms)


def lose_disk(world: World, host: str, init: Init = OBSERVER, *, down_ms: int = 0, run_ms: int = 0) -> None:
    """Kill a host's daemon, start it after `down_ms` with an empty data directory, then run for `run_ms`."""
    world.crash(host)
    _run(world, down_ms)
    world.lose_disk(world.hosts[host], init)
    world.restart(host)
    _run(world, run_ms)


class Answering:
    """The same words as methods, for a single peer that answers at once."""

    def answer_or_refusal(self, verb: Verb) -> Any:
        raise NotImplementedError

    def answer(self, verb: Verb, *, may_fail: Errors = ()) -> Any:
        return accepted(self.answer_or_refusal(verb), may_fail)

    def refusal[E: RingIpamError](self, verb: Verb, kind: type[E], words: str = "") -> E:
        return refused(self.answer_or_refusal(verb), kind, words)

    def warnings(self, about: str = "") -> str:
        return _lines(self.answer(ShowStatus()), about)


def _lines(status: dict[str, Any], about: str) -> str:
    return "\n".join(text for text in status["warnings"] if about in text)


def _run(world: World, ms: int) -> None:
    if ms:  # even 0 ms would run what is due now
        world.run_for(ms)
