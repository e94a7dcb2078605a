"""Explores how hosts compete for a virtual address. Unlike in `search.py`, time passes for all hosts at once.

The two hosts that want the address are no voters. Their messages arrive at any time, repeatedly, or never. An answer
arrives at once or never, as it would count for less later.

Where the voters change, one host uses the first set and the other one the last, and beats arrive at once. It is settled
which set comes next: it counts when a majority of the present one has voted for it.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from ringipam.core.wire.election import Ballot
from ringipam.core.wire.fields import Body
from ringipam.features.virtual.messages import AskVote, GiveUp, NewerVoters, Support, VoterSet
from sim.explore.search import PROGRESS_S, Result
from sim.features.virtual.lease_host import NEW, TICK_MS, Host
from sim.features.virtual.lease_worlds import LEASES, LeaseWorld

CANDIDATES = "h1", "h2"
State = tuple[int, ...]
"""The number of the latest set that counts, and those of the states of the candidates and voters."""
Step = tuple[str, State]
Event = tuple[Callable[..., None], tuple[object, ...]]


class Outcome(NamedTuple):
    local: int
    released: bool
    answer: Body | None


class Search:
    def __init__(self, world: LeaseWorld) -> None:
        self._sets = tuple(VoterSet(number, tuple(members)) for number, members in enumerate(world.sets, 1))
        self._last, self._learns_by_answers = len(self._sets), world.learns_by_answers
        self._names = ("", *CANDIDATES, *sorted(set("".join(world.sets))))
        self._voters = range(3, len(self._names))
        self._places = [tuple(map(self._names.index, voters.members)) for voters in self._sets]
        self.hosts: list[Host] = []
        self._numbers: dict[tuple[str, bytes], int] = {}
        self._outcomes: dict[tuple[int, Event], Outcome] = {}
        self._meetings: dict[State, dict[tuple[int, int], str]] = {}
        self._events = [list(self._list_events(newest)) for newest in range(self._last + 1)]
        known = (1, self._last, *[1 for _ in self._voters])
        self.root: State = (1, *(self._begin(place, number) for place, number in enumerate(known, 1)))

    def _begin(self, place: int, known: int) -> int:
        """A host that knows a set of voters, and has been running for long."""
        host = Host(self._names[place], self._sets, known)
        asked = []
        if place not in self._voters:
            asked = [Host.ask, Host.forget_beats if self._last > 1 else Host.give_up]
        for event in (*asked, *[Host.wait] * 3):
            host.apply(event)
        return self._number(host, host.apply(Host.wait))

    def _list_events(self, newest: int) -> Iterator[tuple[str, Sequence[int], Event]]:
        """What can happen without a beat or a release, and where."""
        yield f"{TICK_MS} ms pass", range(1, len(self._names)), (Host.wait, ())
        if self._last == 1:
            for place in (1, 2):
                for text, event in (
                    ("sends beats", Host.ask),
                    ("gives up", Host.give_up),
                    ("takes it down", Host.take_down),
                ):
                    yield f"{self._names[place]} {text}", (place,), (event, ())
                yield f"{self._names[place]} restarts", (place,), (Host.restart, ())
        for place in self._voters:
            name = self._names[place]
            yield f"{name} restarts", (place,), (Host.restart, ())
            for voters in self._sets[1:newest]:
                learn: Event = (
                    (Host.receive, ("", NewerVoters(voters)))
                    if self._learns_by_answers
                    else (Host.learn, (voters.number,))
                )
                yield f"{name} learns of set {voters.number}", (place,), learn
            if newest < self._last:
                ask = AskVote(Ballot(1, ""), newest, self._sets[newest].members)
                yield f"{name} votes for set {newest + 1}", (place,), (Host.receive, ("", ask))

    def successors(self, state: State) -> Iterator[Step]:
        newest = state[0]
        for text, places, event in self._events[newest]:
            after = self._happen(state, places, event)
            if after != state:
                yield text, after if newest == self._last else self._count(after)
        candidates = (1, 2) if newest == self._last else (1,)
        for candidate in candidates:
            for place in self._voters:
                key = candidate, state[candidate], place, state[place]
                if key not in self._meetings:
                    self._meetings[key] = {after: text for text, after in self._meet(*key) if after != key[1::2]}
                for (local, voter), text in self._meetings[key].items():
                    rest = (*state[3:place], voter, *state[place + 1 :])
                    if candidate == 1:
                        yield text, (newest, local, state[2], *rest)
                    else:
                        yield text, (newest, state[1], local, *rest)

    def harm(self, state: State) -> str:
        """What is wrong in a state."""
        if self.hosts[state[1]].until_ms and self.hosts[state[2]].until_ms:
            return f"the address is up on {' and '.join(CANDIDATES)}"
        return "" if self._lasts(state) else "if one voter is dead, no set has a majority that answers"

    def _lasts(self, state: State) -> bool:
        """Whether a majority of a set that counts answers, even if one of them is dead. Two voters need both."""
        for number, places in enumerate(self._places[: state[0]]):
            if 2 * (sum(self.hosts[state[place]].answering[number] for place in places) - 1) > len(places):
                return True
        return any(len(places) < 3 for places in self._places)

    def _count(self, state: State) -> State:
        """The next set counts if a majority has voted for it."""
        newest, *_ = state
        places = self._places[newest - 1]
        if 2 * sum(self.hosts[state[place]].voters._vote[0] == newest for place in places) <= len(places):
            return state
        return self._happen((newest + 1, *state[1:]), self._voters, (Host.count_votes, (newest + 1,)))

    def _meet(self, candidate: int, local: int, place: int, voter: int) -> Iterator[tuple[str, tuple[int, int]]]:
        """What the messages of a candidate can do to both."""
        name = self._names[candidate]
        to = self._names[place]
        at_once = self._last > 1
        if at_once:
            if place not in self._places[0 if candidate == 1 else -1]:
                return
            local = self._after(local, (Host.ask, ())).local
        for message in self.hosts[local].messages()[: 1 if at_once else None]:
            if isinstance(message, GiveUp):
                kind = "release"
            elif message.number == NEW:
                kind = "beat"
            else:
                kind = "released beat"
            reached = self._after(voter, (Host.receive, (name, message)))
            if not at_once:
                yield f"{name} → {to}: {kind}", (local, reached.local)
            if isinstance(reached.answer, Support):
                after = self._after(local, (Host.receive, (to, reached.answer))).local
                after = self._after(after, (Host.forget_beats, ())).local if at_once else after
                yield f"{name} → {to}: {kind}, and {to} answers", (after, reached.local)

    def _happen(self, state: State, places: Sequence[int], event: Event) -> State:
        """The state after an event at some hosts."""
        after, released = list(state), []
        for place in places:
            after[place], gave_up, _ = self._after(state[place], event)
            if gave_up:
                released.append(self._names[place])
        found = tuple(after)
        for name in released:
            found = self._happen(found, self._voters, (Host.age_beats, (name,)))
        return found

    def _after(self, local: int, event: Event) -> Outcome:
        found = self._outcomes.get((local, event))
        if found is None:
            host = self.hosts[local].copy()
            number = self._number(host, host.apply(event[0], *event[1]))
            found = self._outcomes[local, event] = Outcome(number, host.released, host.answer)
        return found

    def _number(self, host: Host, found: bytes) -> int:
        number = self._numbers.setdefault((host.peer, found), len(self.hosts))
        if number == len(self.hosts):
            host.answering = host.answers()
            self.hosts.append(host)
        return number


def _turn(step: str) -> str:
    """The last character of the name of the host that acts; 0 if time passes."""
    return "0" if step[0].isdigit() else step.partition(" ")[0][-1]


def explore(
    world: LeaseWorld,
    depth: int | None = None,
    states_max: int | None = None,
    progress: Callable[[str], None] = lambda _: None,
    turns: str = "",
) -> Result:
    """Check all states up to `depth` steps away, but at most about `states_max`.

    With the `turns` of an earlier result, each step is tried at one host only.
    """
    depth = len(turns) or depth
    begin = last_progress = time.perf_counter()
    search = Search(world)
    before: dict[State, Step] = {search.root: ("", ())}
    frontier = [search.root]
    reached = 0
    transitions = 0

    def result(violation: str | None = None, state: State = ()) -> Result:
        trace: list[str] = []
        while state and state != search.root:
            text, state = before[state]
            trace.append(text)
        seconds = time.perf_counter() - begin
        exhausted = violation is None and not frontier
        counts = len(before), transitions, len(search.hosts), reached
        trace.reverse()
        return Result(world, *counts, exhausted, seconds, violation, tuple(trace), "".join(map(_turn, trace)))

    while frontier and (depth is None or reached < depth):
        following = []
        for state in frontier:
            if states_max is not None and len(before) >= states_max:
                return result()
            for text, after in search.successors(state):
                if turns and _turn(text) != turns[reached]:
                    continue
                transitions += 1
                if after not in before:
                    before[after] = text, state
                    following.append(after)
                    if harm := search.harm(after):
                        return result(harm, after)
            if time.perf_counter() - last_progress > PROGRESS_S:
                last_progress = time.perf_counter()
                progress(f"{world.name}: {len(before)} states, depth {reached + 1}")
        frontier, reached = following, reached + 1
    return result()


EXPLORATIONS = {name: partial(explore, world) for name, world in LEASES.items()}
