"""Lets the packets of the cluster's containers pass the rules of iptables. Our rules are in chains of our own.

Between hosts: Docker drops packets that other hosts forward to its containers. Docker and CNI plugins also replace the
source address of packets that leave a host. So we call a chain before their masquerading. In FORWARD, the call stands
behind all rules that may drop, and overrides only defaults (places.py). Docker 28 has its defaults in the
chain DOCKER and in `raw`, so we stand right before them. Before we accept a packet, we show it to the chain in which
Docker closes its `--internal` networks.

On this host: Docker also drops what pods, guests and Podman send to its containers, even replies. The same chain lets
that pass. It has no rule between two bridges of one engine, so the engine still decides there.

To and from the outside: Docker and ufw set the policy of FORWARD to DROP. Then we call a second chain at the end of
FORWARD, for the containers of `cni install` and `podman create`, and for connections that this host has translated to a
container of another host, as for a node port. It overrides the policy, and no rule.

Some programs move their rules back to the first or last place. We never take these places from them: a call stays where
it is while only rules that cannot drop a packet are in its way.
"""

import json
import os
import re
import shutil
from collections.abc import Iterable, Iterator, Sequence
from fnmatch import fnmatchcase
from functools import partial
from ipaddress import ip_network
from itertools import takewhile
from typing import NamedTuple

from ringipam.kernel.filter.blocks import Block, blocking
from ringipam.kernel.filter.hooks import HOOKS
from ringipam.kernel.filter.opening import Opening
from ringipam.kernel.filter.places import Places, Ruleset
from ringipam.kernel.filter.read import UNREADABLE, Hook, Rule, Verdict, from_iptables
from ringipam.kernel.programs import output_of
from ringipam.model.address import Cidr

PREFIX = "RINGIPAM-"
"""Of the names of our chains. Each daemon of a host has its own ones, named after its port."""
ENDS = "", "-TO", "-NET", "-OTHER"
"""Each chain that we call has a second one for the destinations. It may have one for networks, and one that tells
packets for another container from those for the sender itself."""
PROGRAMS = {4: "iptables", 6: "ip6tables"}
OTHER_HOOKS = "INPUT", "OUTPUT"
"""Of the table `filter`."""
MASQUERADED = "-m addrtype --src-type LOCAL", "-m conntrack --ctstate DNAT"
"""The packets that enter a tunnel with the host's address there, if they are from no container. The other end drops
those of strangers, as their source stays."""
ROUTED = "veth+"
"""The plugin `ptp` connects containers without a bridge, by interfaces with such names. `+` stands for any end."""
UNMARKED = "-m mark --mark 0x0/0x6000"
"""kube-proxy (0x4000) and the plugin `portmap` (0x2000) mark the packets that they want masqueraded."""
INSTALLED = ROUTED, "ringipam0"
"""The interfaces of the networks of `cni install`."""
OF_PODMAN = "podman+"
OF_DOCKER = "docker0", "br-+"
CONNECTED = *INSTALLED, OF_PODMAN
"""The interfaces of `cni install`, and the bridges of `podman create`."""
NEIGHBOURS = ROUTED, "docker0", "podman+", "cni-podman+", "nerdctl+"
"""Interfaces of other networks of containers. Only the policy may keep their unpublished ports closed."""
ENGINES = "KUBE-", "cali-", "CILIUM", "WEAVE", "ANTREA", "AZURE-NPM", "OVN-", "NFQUEUE"
ENGINE = re.compile(rf" -[jg] ({'|'.join(ENGINES)})| -[io] weave ")
"""A rule of a policy engine. Weave drops by a rule of its own behind the call of its chain."""
HARMLESS = re.compile(rf" -j (ACCEPT$|MARK |{PREFIX})")
UFW_END = re.compile(r"ufw6?-(after-logging|reject|track)-forward")
"""The chains that carry out ufw's default. The first one logs every packet as blocked."""
DOCKER_RAW = re.compile(r"PREROUTING -d \S+ ! -i \S+ (-p .* )?-j DROP")
DOCKER_USER = "DOCKER-USER"
DOCKER_CALL = re.compile(r" -j DOCKER(-FORWARD)?$")
DOCKER_BRIDGE = re.compile(r"FORWARD -o (\S+) -j DOCKER")
SEPARATIONS = "DOCKER-ISOLATION-STAGE-1", "DOCKER-INTERNAL"
"""The chain that closes Docker's internal networks, in earlier and in later releases."""
WAIT = "--wait=5"
"""How many seconds another program may hold the lock of iptables."""

Chains = dict[str, list[str]]
"""The name of each chain → its rules."""
Written = dict[tuple[str, str], Chains]
"""Program and table → our chains there."""


class Admitted(NamedTuple):
    transactions: int
    blocks: list[Block]
    """The rules ahead of ours that drop the traffic between the hosts' containers."""


def admit(opening: Opening, written: Written | None = None) -> Admitted:
    """Add the rules that are missing. Raises OSError.

    `written` remembers our chains from call to call, so that nothing is changed without need. Does nothing for a family
    without the program `iptables`, as nobody has made such rules there.
    """
    written = {} if written is None else written
    first, last = _called(opening.port)
    transactions = 0
    blocks: list[Block] = []
    for program, wanted in _families(opening):
        for table in HOOKS:
            is_needed = bool(wanted.tunnel if table == "mangle" else wanted.is_needed)
            if table != "filter" and not is_needed and written.get((program, table)) == {}:
                continue
            listed = _Table(program, table)
            chains: Chains = {}
            if is_needed and (table != "raw" or listed.rules):
                chains |= _between_hosts(first, table, wanted, listed.separations)
            if table == "filter" and listed.drops:
                chains |= _past_the_policy(last, wanted, listed.docker_bridges())
            transactions += listed.keep(chains, first, last, is_written=written.pop((program, table), {}) == chains)
            written[program, table] = chains
            if first in chains and table in ("filter", "raw"):
                blocks += listed.blocks(first, last, wanted)
    return Admitted(transactions, blocks)


def change_hosts(opening: Opening, written: Written) -> int:
    """Like `admit`, if only the hosts differ from the last call and nobody else has changed a rule. It lists none.

    If hosts were only added, it writes only their rules. Returns the number of its transactions.
    """
    first, _ = _called(opening.port)
    transactions = 0
    for program, wanted in _families(opening):
        for table in "filter", "raw":
            old = written.get((program, table), {})
            if first not in old:
                continue
            targets = set(map(_target, old[f"{first}-TO"]))
            new = _accepting(first, table, wanted, [chain for chain in SEPARATIONS if chain in targets])
            if lines := [line for name, rules in new.items() for line in _changes(name, old[name], rules)]:
                del written[program, table]
                _restore(program, table, lines)
                written[program, table] = old | new
                transactions += 1
    return transactions


def _families(opening: Opening) -> Iterator[tuple[str, Opening]]:
    """Yield the program of each family that needs rules, with its part of the opening."""
    for family, program in PROGRAMS.items():
        wanted = opening.of_family(family)
        if wanted.ranges and shutil.which(program) is not None:
            yield program, wanted


def announces_changes() -> bool:
    """Return whether the kernel announces each change of the rules. It does not for iptables-legacy."""
    found = (path for program in PROGRAMS.values() if (path := shutil.which(program)))
    return all(os.path.realpath(path).endswith("/xtables-nft-multi") for path in found)


def withdraw() -> bool:
    """Remove the rules of all daemons. Returns whether there were any. Raises OSError."""
    had_rules = False
    for program in filter(shutil.which, PROGRAMS.values()):
        for table in HOOKS:
            listed = _Table(program, table)
            calls = [rule for rule in listed.rules if _target(rule).startswith(PREFIX)]
            chains = listed.our_chains() or [name + end for name in set(map(_target, calls)) for end in ENDS]
            if chains:
                emptied = _definitions({chain: [] for chain in chains})  # this also makes those that were only guessed
                deletions = [*(f"-D {call}" for call in calls), *(f"-X {chain}" for chain in chains)]
                _restore(program, table, emptied + deletions)
                had_rules = True
    return had_rules


def withdraw_families(port: int, families: Iterable[int]) -> int:
    """Remove the rules of one daemon for these families. Returns the number of its transactions. Raises OSError."""
    programs = filter(shutil.which, (PROGRAMS[family] for family in families))
    tables = (_Table(program, table) for program in programs for table in HOOKS)
    return sum(listed.keep({}, *_called(port), is_written=True) for listed in tables)


def _called(port: int) -> tuple[str, str]:
    """Return the names of the chains that we call first and last."""
    return f"{PREFIX}{port}", f"{PREFIX}{port}-LAST"


def _between_hosts(name: str, table: str, wanted: Opening, separations: Iterable[str]) -> Chains:
    """Return the chains that we call first. The chain `name` tests the source, and `name-TO` the destination."""
    if table == "mangle":
        return _clamping(name, wanted)
    if table == "nat":
        return _keeping_sources(name, wanted)
    return _accepting(name, table, wanted, separations)


def _clamping(name: str, wanted: Opening) -> Chains:
    """These rules are in `mangle`, as kube-proxy accepts packets before our chain in `filter`."""
    ways = _through("-i", wanted.devices) + _through("-o", wanted.devices)
    return {
        name: [f"{way} -j {name}-TO" for way in ways],
        f"{name}-TO": ["-p tcp --tcp-flags SYN,RST SYN -j TCPMSS --clamp-mss-to-pmtu"],
    }


def _keeping_sources(name: str, wanted: Opening) -> Chains:
    """Packets between containers keep their source address.

    A translated packet keeps it only between routed containers, as their answers always come back through this host. On
    a bridge, an answer can go straight to the sender, and is then not translated back. A container that reaches itself
    needs another source, too.

    iptables refuses `-i` only in POSTROUTING itself. Before Linux 5.5 it matches nothing, so the source is not kept.
    """
    ways = ["-m conntrack ! --ctstate DNAT"]
    ways += [f"-i {ROUTED} {leaving} {UNMARKED}" for leaving in _through("-o", wanted.devices)]
    entering = [f"-o {wanted.tunnel} {test}" for test in MASQUERADED] if wanted.tunnel else []
    spared = [f"-s {managed} -j RETURN" for managed in wanted.ranges] if entering else []
    return {
        name: [
            *(f"{card} -j RETURN" for card in _through("-o", wanted.cards)),
            *(f"-s {part} {way} -j MASQUERADE" for way in entering for part in wanted.unrouted),
            *(f"-s {part} -j RETURN" for part in wanted.unrouted),
            *(f"-s {managed} {way} -j {name}-TO" for way in ways for managed in wanted.ranges),
            *(f"-s {managed} -i {ROUTED} -o {ROUTED} {UNMARKED} -j {name}-OTHER" for managed in wanted.ranges),
            *spared,
            *(f"{way} -j MASQUERADE" for way in entering),
        ],
        f"{name}-TO": [
            *(f"-d {part} -j RETURN" for part in wanted.unrouted),
            *(f"-d {managed} -j ACCEPT" for managed in wanted.ranges),
        ],
        f"{name}-OTHER": [f"{test} -j {name}-TO" for managed in wanted.ranges for test in _differences(managed)],
    }


def _differences(managed: Cidr) -> Iterator[str]:
    """Yield tests, of which at least one holds unless source and destination are the same address.

    iptables cannot compare two fields. But each bit halves the range: 10.32.0.1/255.255.0.1 is the odd half of
    10.32.0.0/16. Two addresses differ if some half has only one of them. `-m bpf` could compare them, but not every
    kernel has it, and `nft` cannot load a saved ruleset that uses it.

    iptables-nft 1.8.7 can ignore a mask from its first zero byte on. So each mask begins with that of the range.
    """
    network = ip_network(str(managed))
    for place in range(network.max_prefixlen - network.prefixlen):
        bit = 1 << place
        half = f"{network.network_address + bit}/{network.netmask + bit}"
        yield f"-s {half} ! -d {half}"
        yield f"! -s {half} -d {half}"


def _accepting(name: str, table: str, wanted: Opening, separations: Iterable[str]) -> Chains:
    """Return the chains for `filter` or `raw`.

    A packet between containers leaves each chain at the rules for the ranges. The rules for hosts come behind these, so
    their number costs it nothing, and a host that joins is appended. Only a host in an unrouted part must come first,
    as the chains end for those parts.
    """
    sides = ("-i", "-o") if table == "filter" else ("-i",)
    ways = [way for side in sides for way in _through(side, wanted.devices)]
    local_ways = [f"-i {ROUTED} -o {ROUTED}"] if table == "filter" else []
    early_hosts: list[Cidr] = []
    late_hosts: list[Cidr] = []
    if ways:
        unrouted = [part.range for part in wanted.unrouted]
        for host in wanted.hosts:
            if any(host.start in part for part in unrouted):
                early_hosts.append(host)
            else:
                late_hosts.append(host)
    targets = *separations, "ACCEPT"
    chains: Chains = {}
    sources = [f"{card} -j RETURN" for card in _through("-i", wanted.cards)]
    if wanted.networks:
        # Docker has one bridge for a network. So one end is ours, and what Docker says of its own bridge still counts.
        sources += [f"{side} {device} -j {name}-NET" for side in sides for device in CONNECTED]
        chains[f"{name}-NET"] = [f"-s {source} -d {target} -j ACCEPT" for source, target in wanted.networks]
    chains[name] = [
        *sources,
        *(f"-s {host} {way} -j {name}-TO" for host in early_hosts for way in ways),
        *(f"-s {part} -j RETURN" for part in wanted.unrouted),
        *(f"-s {managed} {way} -j {name}-TO" for way in ways + local_ways for managed in wanted.ranges),
        *_with_engines(name, table, wanted),
        *(f"-s {managed} -j RETURN" for managed in wanted.ranges),
        *(f"-s {host} {way} -j {name}-TO" for host in late_hosts for way in ways),
    ]
    chains[f"{name}-TO"] = [
        *(f"-d {host} -j {target}" for host in early_hosts for target in targets),
        *(f"-d {part} -j RETURN" for part in wanted.unrouted),
        *(f"-d {managed} -j {target}" for managed in wanted.ranges for target in targets),
        *(f"-d {host} -j {target}" for host in late_hosts for target in targets),
    ]
    return chains


def chosen_bridges(bridges: Iterable[str]) -> list[str]:
    """Return those that the engines' default names do not cover. The others come and go without a change of rules."""
    patterns = [device.replace("+", "*") for device in (*OF_DOCKER, OF_PODMAN)]
    return [bridge for bridge in bridges if not any(fnmatchcase(bridge, pattern) for pattern in patterns)]


def engine_ways(wanted: Opening) -> list[tuple[str, Sequence[str]]]:
    """Return each interface of this host's containers, with those to which it gets a way."""
    of_docker = *OF_DOCKER, *wanted.chosen_bridges
    return [
        *((device, (*of_docker, *CONNECTED)) for device in INSTALLED),
        (OF_PODMAN, (*of_docker, *INSTALLED)),
        *((bridge, CONNECTED) for bridge in OF_DOCKER),
    ]


def _with_engines(name: str, table: str, wanted: Opening) -> list[str]:
    """`raw` knows no outgoing interface, and leaves the decision to `filter`."""
    if not wanted.to_engines:
        return []
    cards = []
    ways = [f"-i {device}" for device in CONNECTED]
    if table == "filter":
        cards = [f"{card} -j RETURN" for card in _through("-o", wanted.cards)]
        ways = [f"-i {source} {way}" for source, targets in engine_ways(wanted) for way in _through("-o", targets)]
    return [*cards, *(f"-s {managed} {way} -j {name}-TO" for way in ways for managed in wanted.ranges)]


def _through(option: str, devices: Iterable[str]) -> list[str]:
    return [f"{option} {json.dumps(device, ensure_ascii=False)}" for device in devices]  # they may contain quotes


def _past_the_policy(name: str, wanted: Opening, bridges: Iterable[str]) -> Chains:
    """Containers may begin connections, except to other networks of this host. Others reach only published ports."""
    expected = "-m conntrack --ctstate RELATED,ESTABLISHED,DNAT -j ACCEPT"
    inward = [f"-o {device} -d {managed}" for device in CONNECTED for managed in wanted.ranges]
    return {
        name: [
            *(f"{way} {expected}" for way in inward),
            *(f"-i {device} -s {managed} -j {name}-TO" for device in CONNECTED for managed in wanted.ranges),
            *_translated_to_other_hosts(wanted),
        ],
        f"{name}-TO": [
            expected,
            *(f"{way} -j ACCEPT" for way in inward),
            *(f"-o {device} -j RETURN" for device in sorted({*NEIGHBOURS, *bridges})),
            "-j ACCEPT",
        ],
    }


def _translated_to_other_hosts(wanted: Opening) -> Iterator[str]:
    """Yield rules for the end of a chain. They test the connection, not the packet, so that ICMP errors pass too."""
    if not wanted.devices:
        return
    translated = "-m conntrack --ctstate DNAT --ctreplsrc"
    for part in wanted.unrouted:
        yield f"{translated} {part} -j RETURN"
    for side, direction in ("-o", "ORIGINAL"), ("-i", "REPLY"):
        for way in _through(side, wanted.devices):
            for managed in wanted.ranges:
                yield f"{way} {translated} {managed} --ctdir {direction} -j ACCEPT"


class _Table:
    """The chains of a table in which we may have calls, as they are now. Each rule is `CHAIN …`, as in commands."""

    def __init__(self, program: str, name: str) -> None:
        self._program = program
        self._name = name
        self._hook = HOOKS[name]
        # A kernel may lack `raw` and `mangle`.
        lines = self._list_filter() if name == "filter" else self._list(self._hook, may_fail=name != "nat")
        self._chains: Chains = {line.split()[1]: [] for line in lines if line.startswith(("-P ", "-N "))}
        self.rules = [line[3:] for line in lines if line.startswith("-A ") and not line.startswith(f"-A {PREFIX}")]
        for rule in self.rules:
            self._chains.setdefault(rule.partition(" ")[0], []).append(rule)
        has_docker = any(" -j DOCKER" in rule for rule in self._of(self._hook))
        self.separations = [chain for chain in SEPARATIONS if has_docker and chain in self._chains]
        self.drops = f"-P {self._hook} DROP" in lines
        self._read: dict[str, Sequence[Rule]] = {}

    def _list_filter(self) -> list[str]:
        """iptables-nft refuses to list a whole table if any chain has a rule that only `nft` can express."""
        lines = self._list(may_fail=True)
        if any(line.startswith(f"-P {self._hook} ") for line in lines):
            return lines
        lines = self._list(self._hook, may_fail=False)
        listed = {self._hook}
        while waiting := {*OTHER_HOOKS, *(from_iptables(line).called for line in lines)} - listed - {""}:
            listed |= waiting
            lines += [line for chain in waiting for line in self._list(chain, may_fail=True)]
        return lines

    def _list(self, *chain: str, may_fail: bool) -> list[str]:
        try:
            return output_of(self._program, WAIT, "-t", self._name, "-S", *chain).splitlines()
        except OSError:
            if may_fail:
                return []
            raise

    def our_chains(self) -> list[str]:
        """Return our chains, also those that nothing calls. Empty if the table cannot be listed."""
        return [line[3:] for line in self._list(may_fail=True) if line.startswith(f"-N {PREFIX}")]

    def docker_bridges(self) -> list[str]:
        """Up to Docker 27, only the policy keeps unpublished ports closed on these."""
        return [found[1] for found in map(DOCKER_BRIDGE.fullmatch, self.rules) if found]

    def keep(self, chains: Chains, first: str, last: str, *, is_written: bool) -> bool:
        """Make `chains` our chains, and call `first` and `last` from their places if they are among them.

        Returns whether that needed a change.
        """
        calls = [rule for rule in self.rules if _target(rule) in (first, last)]
        places: dict[str, int] = {}  # call → how many rules of others come before it
        if first in chains:
            places = {f"{chain} -j {first}": place for chain, place in self._places(first, last).items()}
        if last in chains:
            places[f"{self._hook} -j {last}"] = len(self._others(self._hook, first, last))
        has_all_calls = is_written and sorted(calls) == sorted(places)
        if has_all_calls and all(self._is_at(call, place, calls) for call, place in places.items()):
            return False
        unneeded = [name + end for name in set(map(_target, calls)) for end in ENDS if name + end not in chains]
        commands = _definitions(chains | {name: [] for name in unneeded})
        commands += (f"-D {call}" for call in calls)
        commands += (_insertion(call, place, is_last=_target(call) == last) for call, place in places.items())
        commands += (f"-X {name}" for name in unneeded)
        _restore(self._program, self._name, commands)
        return True

    def blocks(self, first: str, last: str, wanted: Opening) -> list[Block]:
        """Docker's own chains close its internal networks, and policy engines close what they are told to."""
        hook = Hook(self._hook.lower(), self._hook, f"-P {self._hook} DROP" if self.drops else "")
        rules = blocking(partial(self._rules_of, first, last), self._places(first, last), hook, wanted)
        found = dict.fromkeys(rule.text for rule in rules)
        own = (text for text in found if text.startswith(DOCKER_USER) or not _is_of_a_program(text))
        return [Block(f"-A {text}", f"the table {self._name} of {self._program}") for text in own]

    def _of(self, chain: str) -> list[str]:
        return self._chains.get(chain, [])

    def _others(self, chain: str, first: str, last: str) -> list[str]:
        return [rule for rule in self._of(chain) if _target(rule) not in (first, last)]

    def _rules_of(self, first: str, last: str, chain: str) -> Sequence[Rule]:
        if chain not in self._chains:
            return UNREADABLE
        if chain not in self._read:
            self._read[chain] = list(map(self._read_rule, self._others(chain, first, last)))
        return self._read[chain]

    def _read_rule(self, text: str) -> Rule:
        """Any other call counts as a rule that may drop, as its chain can get one at any time."""
        rule = from_iptables(text)
        is_ufw_end = UFW_END.fullmatch(rule.called) and not any(" -j REJECT" in end for end in self._of(rule.called))
        return Rule(text, Verdict.NONE) if is_ufw_end or rule.called.startswith(PREFIX) else rule

    def _places(self, first: str, last: str) -> Places:
        """Return where `first` is to be called."""
        others = self._others(self._hook, first, last)
        if self._name == "filter":
            return self._places_in_filter(first, last, others)
        if self._name == "raw":
            before_docker = takewhile(lambda rule: not DOCKER_RAW.fullmatch(rule), others)
            return {self._hook: _behind_last(not HARMLESS.search(rule) for rule in before_docker)}
        # Policy engines only must not lose the lead.
        leading = takewhile(lambda rule: ENGINE.search(rule) or HARMLESS.search(rule), others)
        return {self._hook: _behind_last(map(ENGINE.search, leading))}

    def _places_in_filter(self, first: str, last: str, others: list[str]) -> Places:
        present: Places = {}
        for call in self.rules:
            if _target(call) == first:
                chain = call.partition(" ")[0]
                present[chain] = [rule for rule in self._of(chain) if _target(rule) != last].index(call)
        ruleset = Ruleset(partial(self._rules_of, first, last), present, OTHER_HOOKS, _is_of_a_program)
        places = ruleset.places(self._hook)
        places[self._hook] = max(places[self._hook], _behind_last(map(ENGINE.search, others)))
        # Docker 28 drops in its chain DOCKER. We accept there too, and so only packets for Docker's bridges.
        docker_drops = any(_target(rule) == "DROP" for rule in self._of("DOCKER"))
        if docker_drops and any(map(DOCKER_CALL.search, others[: places[self._hook]])):
            places["DOCKER"] = 0
        return places

    def _is_at(self, call: str, place: int, calls: list[str]) -> bool:
        """Return whether only harmless rules are between a call and its place."""
        rules = [rule for rule in self._of(call.split()[0]) if rule == call or rule not in calls]
        found = rules.index(call)
        return all(map(HARMLESS.search, rules[min(found, place) : max(found, place) + 1]))


def _is_of_a_program(chain: str) -> bool:
    return chain.startswith(("DOCKER", *ENGINES))


def _behind_last(flags: Iterable[object]) -> int:
    """Return the place behind the last rule whose flag is true."""
    return max((place for place, flag in enumerate(flags, 1) if flag), default=0)


def _definitions(chains: Chains) -> list[str]:
    """Return the commands that make these chains, or replace their rules."""
    emptied = [f":{name} - [0:0]" for name in chains]
    return emptied + [f"-A {name} {rule}" for name, rules in chains.items() for rule in rules]


def _changes(name: str, old: list[str], new: list[str]) -> list[str]:
    """Return the commands that give a chain new rules. The old rules stay if they are all among these, in order."""
    known = set(old)
    if [rule for rule in new if rule in known] != old:
        return _definitions({name: new})
    commands: list[str] = []
    for place, rule in enumerate(new):
        if rule not in known:
            is_last = place == len(old) + len(commands)
            commands.append(f"-A {name} {rule}" if is_last else f"-I {name} {place + 1} {rule}")
    return commands


def _restore(program: str, table: str, lines: list[str]) -> None:
    """Carry out all commands or none."""
    output_of(f"{program}-restore", WAIT, "--noflush", text="\n".join((f"*{table}", *lines, "COMMIT\n")))


def _insertion(call: str, place: int, *, is_last: bool) -> str:
    chain, _, jump = call.partition(" ")
    return f"-A {call}" if is_last else f"-I {chain} {place + 1} {jump}"


def _target(rule: str) -> str:
    return rule.rpartition(" -j ")[2]
