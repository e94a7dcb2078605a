"""Decides how a new host gets its ring, from what the other hosts have answered. It does no I/O.

| the named hosts | this host | `--init` |
|---|---|---|
| one has a ring | joins it, and can never form one | `observer` |
| none answers with a ring | forms one only when every named host agrees (safety.md S5), or joins theirs | the default |
| none are named | begins alone, unless a member of a ring calls | the default |

Silence is never taken for "there is no ring", and a host with another password ends the setup: it may have one.
"""

from collections.abc import Sequence
from typing import Literal, NamedTuple

from ringipam.core.links.greetings import is_too_new, is_too_old
from ringipam.core.settings import name_of
from ringipam.errors import RequestError
from ringipam.features.setup.greetings import Answer
from ringipam.model.address import Cidr


class Role(NamedTuple):
    kind: Literal["first", "together", "join", "configured"]
    ranges: tuple[Cidr, ...]
    """Those of the ring."""
    cluster: str = ""


def choose(name: str, wanted: Sequence[Cidr], answers: Sequence[Answer]) -> Role | None:
    """Return the role of a host that names others, or None if it has to wait for their ring. Raises RequestError."""
    for answer in answers:
        _check(name, answer)
    greeted = {answer.endpoint: answer.hello for answer in answers if answer.hello}
    rings = {hello.cluster: (endpoint, hello) for endpoint, hello in greeted.items() if hello.cluster}
    if len(rings) > 1:
        hosts = " and ".join(endpoint for endpoint, _ in rings.values())
        raise RequestError(
            f"{hosts} belong to different rings: name only hosts of the ring that this host shall join"
            " (to merge the rings: docs/operations/two-rings.md)"
        )
    for endpoint, hello in rings.values():
        if not {*wanted} <= {*hello.ranges}:
            raise RequestError(
                f"the ring of {endpoint} manages {listed(hello.ranges)}, not {listed(wanted)}: leave out --iprange"
            )
        return Role("join", hello.ranges, hello.cluster)
    if awaits_a_ring(answers):
        return None
    ranges = tuple(wanted)
    for endpoint, hello in greeted.items():
        ranges = ranges or hello.ranges
        if {*ranges} != {*hello.ranges}:
            raise RequestError(
                f"{endpoint} is about to form a ring for {listed(hello.ranges)}, not {listed(ranges)}: all hosts need"
                " the same --iprange"
            )
    return Role("together", ranges) if ranges else None


def awaits_a_ring(answers: Sequence[Answer]) -> bool:
    """Whether a host waits for a ring elsewhere. It has no vote, so this host would form another ring without it."""
    return any(answer.hello.observer and not answer.hello.cluster for answer in answers if answer.hello)


def _check(name: str, answer: Answer) -> None:
    if answer.is_foreign:
        raise RequestError(
            f"{answer.endpoint}: {answer.problem}. Check the address, and use the password in /etc/ringipam/password"
            " there"
        )
    if answer.hello is None:
        return
    if name_of(answer.hello.peer) == name:
        raise RequestError(f"{answer.endpoint} is called {name} too: give this host another name with --name")
    if is_too_old(answer.hello) or is_too_new(answer.hello):
        raise RequestError(f"{answer.endpoint} runs a release that this one cannot talk to: upgrade the older one")


def check_caller(caller: Answer, can_join: bool) -> None:
    """Raise RequestError if a daemon that calls shows that this host must not go on without naming others.

    With `can_join`, a ring with our password is no obstacle: the daemon joins it, or refuses it.
    """
    if caller.is_foreign:
        raise RequestError(
            f"a daemon at {caller.endpoint} expects this host, and {caller.problem}. It may have a ring: to join it,"
            f" run `ringipam setup {caller.endpoint}` with its password. Otherwise stop that daemon first"
        )
    if caller.hello and caller.hello.cluster and not can_join:
        raise RequestError(
            f"{name_of(caller.hello.peer)} has a ring and expects this host: join it with"
            f" `ringipam setup {caller.endpoint}`"
        )


def listed(ranges: Sequence[Cidr]) -> str:
    return ", ".join(map(str, ranges))
