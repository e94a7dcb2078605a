"""Names the hosts of a deployment, and finds those that a user means."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from ringipam.errors import RequestError
from ringipam.model.names import check_name, host_named
from ringipam.model.text import probably_meant, typed

HOSTS_MAX = 250
"""How many hosts can run at a time."""
TOO_MANY = f"at most {HOSTS_MAX} hosts can be simulated at a time"
NAMED_MAX = 5
"""How many hosts a text names."""


class Roster:
    """The hosts of the group `rack1` are `rack1-1`, `rack1-2` and so on. Without a group they are `host1`, `host2`."""

    def __init__(self) -> None:
        self.group_of: dict[str, str] = {}
        """Host → its group, or ""."""

    def add(self, hosts: object, running: int = 0) -> list[str]:
        """Add a number of hosts, or a number for each group, to those that are `running`.

        Returns their names, or raises RequestError.
        """
        counts: Mapping[Any, Any] = hosts if isinstance(hosts, Mapping) else {None: hosts}
        if not counts or any(type(count) is not int or count < 1 for count in counts.values()):
            raise RequestError(
                "write a number of hosts from 1 on, or a number for each group: { rack1 = 3, rack2 = 2 }"
            )
        if running + sum(counts.values()) > HOSTS_MAX:
            raise RequestError(TOO_MANY)
        return [self._add_one(group) for group, count in counts.items() for _ in range(count)]

    def _add_one(self, given: str | None) -> str:
        groups = self.group_of.values()
        group = "" if given is None else check_name("the name of a group", host_named(filter(None, groups), given))
        number = sum(other == group for other in groups) + 1
        name = check_name("a host's name", f"{group}-{number}" if group else f"host{number}")
        if name in groups or group in self.group_of:
            raise RequestError(f"{name if name in groups else group} is the name of a host and of a group")
        self.group_of[name] = group
        return name

    def find(self, names: object) -> list[str]:
        """Return the hosts that a name or a list of names means, each of a host or a group. Raises RequestError."""
        listed = [names] if isinstance(names, str) else names
        if not isinstance(listed, Sequence) or not listed or not all(isinstance(name, str) for name in listed):
            raise RequestError('write the name of a host or a group, or a list of names: ["rack1", "rack2-1"]')
        return list(dict.fromkeys(host for name in listed for host in self._find_one(name)))

    def _find_one(self, text: str) -> list[str]:
        known = {*self.group_of, *self.group_of.values()} - {""}
        name = host_named(known, text)
        if name not in known:
            raise RequestError(f"there is no host or group {typed(text)!r:.80}: {probably_meant(name, known)}")
        return [host for host, group in self.group_of.items() if name in (host, group)]

    def sides(self, named: object) -> list[list[str]]:
        """Return the sides of a split. The hosts that are not named form one more side. Raises RequestError."""
        if not isinstance(named, list | tuple):
            raise RequestError('write a list of sides: [["rack1"], ["rack2"]]')
        sides = list(map(self.find, named))
        placed = [host for side in sides for host in side]
        if twice := [host for host in self.group_of if placed.count(host) > 1]:
            raise RequestError(f"{twice[0]} is on two sides")
        if others := [host for host in self.group_of if host not in placed]:
            sides.append(others)
        if len(sides) < 2:
            raise RequestError('all hosts are on one side: write each side as a list, as in [["rack1"], ["rack2"]]')
        return sides

    def describe(self, hosts: Iterable[str]) -> str:
        """Name the first of these hosts, and whole groups by their names. Count the other hosts."""
        chosen = dict.fromkeys(hosts)
        if len(chosen) == len(self.group_of) > 1:
            return "all hosts"
        partial = {group for host, group in self.group_of.items() if host not in chosen or not group}
        sizes = Counter(host if self.group_of[host] in partial else self.group_of[host] for host in chosen)
        names = list(sizes)
        named = ", ".join(names[:NAMED_MAX])
        others = sum(sizes[name] for name in names[NAMED_MAX:])
        return f"{named} and {others} more" if others else named
