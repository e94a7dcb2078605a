"""Carries out an import in batches, and undoes it if a step fails.

The order is pools, machines, addresses, groups. A claim makes a device only if its pool exists, and a group comes up at
once, so it is made when nothing else can fail. Every step can be repeated, so a command that was killed is completed
by running it again. A signal ends the import between two batches, as the daemon would go on with one that it has got
while the command undoes the others.

Pools, groups and machines are shared by name, so deleting one also deletes what another host has made under that name.
They are undone only if all hosts answer, and a pool only if nobody else has begun to use it.
"""

__lazy_modules__ = ["ringipam"]

import signal
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import cast

from msgspec import json
from sortedcontainers import SortedDict
from tqdm import tqdm

from ringipam import Client
from ringipam.api.leases import LeaseList, Leases
from ringipam.core.settings import name_of
from ringipam.errors import DaemonUnreachableError, RequestError, RingIpamError
from ringipam.features.importing.changes import Changes, Step, with_entries
from ringipam.features.importing.cluster import Cluster
from ringipam.features.importing.found import Remark
from ringipam.features.importing.requests import MadeLease, NewMachine
from ringipam.features.importing.subnets import Subnets
from ringipam.model.address import enclosing, parse_address, parse_cidr, parse_interface
from ringipam.model.lease import ANONYMOUS, BLOCK, LASTING, Lease, is_nameless, with_helpers
from ringipam.model.peers import GONE
from ringipam.terminal.output import warn

BATCH = 500
"""Few enough for one request even if the network is searched for each address."""
BATCH_SIZE_MAX = 400_000
"""In bytes. The daemon takes bodies of 512 KB."""
SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
UNDATED = ". Some of its addresses have older leases, which stay (or its own, if the clock was set back meanwhile)"
NOTHING = "Nothing was imported"
REMAINS = "a part of the import may remain: repeat the command to complete it, or with --dry-run to see what is missing"


def look_at(daemon: Client, notes: list[Remark]) -> Cluster:
    """Return the state of the cluster. What is missing in it is added to `notes`."""
    status = daemon.status()
    plan = daemon.plan()
    listed = daemon.perform(Leases, cluster=True)
    for host in (*listed.unreachable, *(copied.host for copied in listed.copied)):
        fails = f"{host} cannot be reached: the import fails if it has to lease an address of that host"
        notes.append(Remark("", f"{fails}. Until it is back, it can issue its addresses in new pools, also a gateway"))
    machines = daemon.machines()["machines"] if hasattr(daemon, "machines") else []  # a feature adds that method
    silent = len(listed.unreachable) + len(listed.copied)
    is_cut_off = silent > 0 and silent >= sum(cast("dict[str, int]", status["peers"]).values())
    owners = _silent_owners(daemon, listed)
    doubts = _maybe_released(listed, owners, silent) | _only_copied(daemon, listed)
    if doubts:
        for lease in daemon.leases():  # also those that this host has restored from its former peer
            doubts.pop(lease.lease, None)
    peers = daemon.peers()["peers"]
    here = status["peer"]["name"]
    obstacles = daemon.import_obstacles()
    if is_cut_off:
        doubts = _lasting_of(daemon, here, listed) | doubts
    to_confirm: set[str] = set()
    if silent and not is_cut_off:
        to_confirm = {lease.lease for lease in listed.leases} - owners.keys()
    return Cluster(
        host=here,
        hosts={here, *(peer["name"] for peer in peers if peer["state"] not in GONE)},
        ranges=[parse_cidr(whole["range"]) for whole in status["ranges"]],
        default_subnets=tuple(map(parse_cidr, status["subnet"].split())),
        plan=plan["plan"],
        version=plan["version"],
        leases=listed.leases,
        machines={machine["machine"]: machine["mac"] for machine in machines},
        obstacles=obstacles,
        is_whole=not silent,
        doubts=doubts,
        to_confirm=to_confirm,
    )


def _maybe_released(listed: LeaseList, owners: Mapping[str, str], silent: int) -> dict[str, str]:
    """Return the leases that a silent owner may have released. For that, another host has marked them (S29)."""
    advice = "import the file again when that is back, or was removed"
    numbers = (lease.lease for lease in listed.leases if lease.lease in owners and (lease.is_ending or silent > 1))
    return {number: f"may have been released on {owners[number]}: {advice}" for number in numbers}


def _silent_owners(daemon: Client, listed: LeaseList) -> dict[str, str]:
    """Return the number of each lease whose address a silent host owns, with that host."""
    silent = [*listed.unreachable, *(copy.host for copy in listed.copied)]
    tokens = daemon.ring()["tokens"] if silent else []
    owners = SortedDict((parse_address(token["first"]), token["owner"]) for token in tokens)
    by_number = {}
    for lease in listed.leases:
        if after := owners.bisect_right(lease.at):
            owner = owners.peekitem(after - 1)[1]
            if owner in silent or name_of(owner) in silent:
                by_number[lease.lease] = name_of(owner)
    return by_number


def _lasting_of(daemon: Client, host: str, listed: LeaseList) -> dict[str, str]:
    """Return the leases that a host has made for users, machines and devices."""
    devices = set(daemon.import_obstacles(devices_of=host)["devices"])
    of_host = (lease for lease in listed.leases if lease.host == host)
    doubt = "may be stored on no other host, and none can be reached: import the file again when one is back"
    return {lease.lease: doubt for lease in of_host if lease.class_ in LASTING or str(lease.address) in devices}


def _only_copied(daemon: Client, listed: LeaseList) -> dict[str, str]:
    """Return the leases that would end with a host that cannot be reached."""
    if not (hosts := {copy.host for copy in listed.copied}):
        return {}
    devices = {text for host in hosts for text in daemon.import_obstacles(devices_of=host)["devices"]}
    theirs = (lease for lease in listed.leases if lease.host in hosts and lease.class_ not in LASTING)
    return {
        lease.lease: f"is known only from a copy, and can end when {lease.host} is removed:"
        f" import the file again when {lease.host} is back, or at once after its removal"
        for lease in theirs
        if str(lease.address) not in devices
    }


def check_plan(daemon: Client, cluster: Cluster, changes: Changes) -> str:
    """Return why the daemon would refuse the new pools and groups, or ""."""
    if changes.pools or changes.groups:
        try:
            planned = daemon.apply(with_entries(cluster.plan, changes.pools, changes.groups), dry_run=True)
        except RequestError as error:
            advice = ". If keepalived or vippy has the address, stop that on all hosts first"
            if changes.groups:
                return error.message + advice
            return error.message
        changes.notes += [Remark("", note) for note in planned["notes"]]
    return ""


def keep(daemon: Client, changes: Changes, timeout: float) -> None:
    """Make sure that what is there already stays. Raises RingIpamError."""
    for _, leases in _batches(changes.kept, "confirming"):
        try:
            daemon.keep_batch(leases=leases, timeout=timeout)
        except RingIpamError as error:
            raise type(error)(f"{error.message}. {NOTHING}") from None


def carry_out(daemon: Client, cluster: Cluster, changes: Changes, timeout: float) -> None:
    """Make all changes. Raises RingIpamError, which says whether anything remains."""
    try:
        with _signals_deferred() as check:
            _make_or_undo(daemon, cluster, changes, timeout, check)
    except _InterruptedError as error:
        warn(error.message)
        raise KeyboardInterrupt from None


class _InterruptedError(RequestError):
    """A signal has asked to stop."""


@contextmanager
def _signals_deferred() -> Iterator[Callable[[], None]]:
    """Yield a function that raises after a signal. The second Ctrl-C or SIGTERM interrupts at once."""
    caught: list[int] = []

    def on_signal(number: int, _: object) -> None:
        if caught and number != signal.SIGHUP:  # a terminal that closes can send that twice
            raise KeyboardInterrupt
        caught.append(number)
        with suppress(OSError, RuntimeError):  # the terminal is gone, or is being written to
            warn("stopping, and undoing the import. Interrupt again to leave it as it is")

    def check() -> None:
        if caught:
            raise _InterruptedError("interrupted")

    numbers = SIGNALS if threading.current_thread() is threading.main_thread() else ()
    before = {
        number: signal.signal(number, on_signal) for number in numbers if signal.getsignal(number) != signal.SIG_IGN
    }
    try:
        yield check
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


def _make_or_undo(
    daemon: Client, cluster: Cluster, changes: Changes, timeout: float, check: Callable[[], None]
) -> None:
    # Not the list of `cluster`: while the question was open, somebody may have claimed an address of the file.
    earlier = {lease.lease for lease in daemon.leases()}
    begun = Changes()
    began_s = daemon.import_obstacles()["now"]
    try:
        _make(daemon, cluster, changes, begun, timeout, check)
    except KeyboardInterrupt:
        warn(REMAINS)
        raise
    except RingIpamError as error:
        try:
            outcome = _undo(daemon, cluster, begun, earlier, began_s)
        except RingIpamError as failed:
            raise type(failed)(f"{error.message}. Undoing failed too ({failed.message}), so {REMAINS}") from None
        except KeyboardInterrupt:
            warn(f"{error.message}; {REMAINS}")
            raise
        raise type(error)(f"{error.message}. {outcome}") from None


def _make(
    daemon: Client, cluster: Cluster, changes: Changes, begun: Changes, timeout: float, check: Callable[[], None]
) -> None:
    """Records in `begun` what it may have made. Anything else belongs to another operator."""
    _check_machines(daemon, changes)
    version = cluster.version
    if changes.pools:
        with _unless_refused(begun.pools, changes.pools):
            version = daemon.apply(with_entries(cluster.plan, changes.pools, {}), based_on=version)["version"]
    elif daemon.plan()["version"] != version:  # without its pool, a device would end with this host
        raise RequestError("the address plan was changed meanwhile: repeat the command")
    for _, machines in _batches(changes.machines, "machines"):
        check()
        begun.machines += machines
        daemon.import_batch(machines=machines, timeout=timeout)
    for steps in _in_order(changes.steps):
        for start, claims in _batches([step.claim for step in steps], "addresses"):
            check()
            begun.steps += steps[start : start + len(claims)]
            try:
                daemon.import_batch(claims=claims, timeout=timeout)
            except RingIpamError as error:
                index = error.details.get("index")
                if isinstance(index, int):
                    raise type(error)(f"{steps[start + index].place}: {error.message}") from None
                raise
    check()
    if changes.groups:
        with _unless_refused(begun.groups, changes.groups):
            daemon.apply(with_entries(cluster.plan, changes.pools, changes.groups), based_on=version)
        check()


def _in_order(steps: Sequence[Step]) -> tuple[list[Step], ...]:
    """Claims in a block follow it. The others come first, as a block can wait for the rest after a removal."""
    blocks = [step for step in steps if step.kind == BLOCK]
    subnets = Subnets(enclosing(*parse_interface(step.claim.address)) for step in blocks)
    outside: list[Step] = []
    inside: list[Step] = []
    for step in steps:
        if step.kind == BLOCK:
            continue
        if subnets.of(parse_interface(step.claim.address)[0]):
            inside.append(step)
        else:
            outside.append(step)
    return outside, blocks, inside


@contextmanager
def _unless_refused[T](begun: dict[str, T], new: dict[str, T]) -> Iterator[None]:
    begun.update(new)
    try:
        yield
    except RingIpamError as error:
        if not isinstance(error, DaemonUnreachableError):  # then only the answer may be lost
            begun.clear()
        raise


def _check_machines(daemon: Client, changes: Changes) -> None:
    """Raise RequestError if a new machine exists by now. Adding it would give its addresses to other hardware."""
    macs = {new.machine.lower(): new.mac for new in changes.machines}
    if not macs:
        return
    for machine in daemon.machines()["machines"]:
        name = machine["machine"]
        mac = machine["mac"]
        if macs.get(name.lower(), mac) != mac:
            raise RequestError(f"the machine {name} was added meanwhile, with {mac}")


def _undo(daemon: Client, cluster: Cluster, changes: Changes, earlier: set[str], began_s: int) -> str:
    """Remove what the import has begun to make, and what exists now. Its answers do not tell that: one may be lost.

    Leases with the numbers in `earlier` stay. So do those that are not dated between `began_s` and now: a host that has
    lost its data can get them back at any time, and its clock may have been ahead. Returns what remains, as a sentence.
    """
    wanted = {(step.claim.id, step.claim.address) for step in changes.steps}

    def is_made(lease: Lease) -> bool:
        holder = ANONYMOUS if is_nameless(lease) else lease.id
        return lease.lease not in earlier and lease.host == cluster.host and (holder, lease.interface) in wanted

    imported = list(filter(is_made, with_helpers(daemon.leases())))
    now_s = daemon.import_obstacles()["now"]
    made = [MadeLease(lease.id, lease.lease) for lease in imported if began_s <= lease.since.timestamp() <= now_s]
    older = UNDATED if len(made) < len(imported) else ""
    for _, leases in _batches(made, "undoing addresses"):
        daemon.undo_batch(leases=leases)
    listed = daemon.perform(Leases, cluster=True)
    seen = {lease.lease for lease in (*cluster.leases, *imported)}
    if any(is_made(lease) and lease.lease not in seen for lease in listed.leases):  # as when this host is leaving
        return "Some addresses stay imported, as other hosts own them by now: repeat the command on a member"
    if not (changes.pools or changes.machines or changes.groups):
        return NOTHING + older
    if not cluster.is_whole or listed.unreachable or listed.copied or listed.incomplete:
        return (
            "No address was imported. New pools, machines and groups stay, as a host that could not be reached may"
            f" have imported them too: repeat the command when all hosts are back{older}"
        )
    subnets = {name: parse_cidr(pool["cidr"]) for name, pool in changes.pools.items()}
    pools = Subnets(subnets.values())
    known = {lease.lease for lease in cluster.leases} | {lease.lease for lease in made}
    used = {cidr for lease in listed.leases if lease.lease not in known for cidr in pools.of(lease.at)}
    unused_pools = {name: pool for name, pool in changes.pools.items() if subnets[name] not in used}
    if changes.machines:
        _undo_machines(daemon, changes.machines)
    _undo_plan(daemon, unused_pools, changes.groups)
    if used:
        return f"No address was imported. New pools in which others have got addresses stay{older}"
    return NOTHING + older


def _undo_machines(daemon: Client, added: Sequence[NewMachine]) -> None:
    """Remove the new machines that have no address."""
    listed = daemon.machines()["machines"]
    unused = {(machine["machine"], machine["mac"]) for machine in listed if not machine["addresses"]}
    names = [new.machine for new in added if (new.machine, new.mac) in unused]
    for _, machines in _batches(names, "undoing machines"):
        daemon.undo_batch(machines=machines)


def _undo_plan(daemon: Client, pools: Mapping[str, dict[str, object]], groups: Mapping[str, dict[str, object]]) -> None:
    """Take these pools and groups out of the plan, if they still are as the import has made them."""
    now = daemon.plan()
    plan = dict(now["plan"])
    for kind, new in (("pool", pools), ("group", groups)):
        if kind in plan:
            present = plan[kind].items()
            plan[kind] = {name: settings for name, settings in present if not _is_as_made(settings, new.get(name))}
    if plan != now["plan"]:
        daemon.apply(plan, based_on=now["version"])


def _is_as_made(settings: dict[str, object], made: dict[str, object] | None) -> bool:
    """Whether a pool or group is the one of this import, and not one of another operator with the same name."""
    return made is not None and all(settings.get(key) == made.get(key) for key in ("cidr", "managed", "addresses"))


def _batches[T](items: Sequence[T], title: str) -> Iterator[tuple[int, Sequence[T]]]:
    """Yield parts that fit into a request, each with the index of its first item. Shows progress on a terminal."""
    with tqdm(desc=title, total=len(items), unit="", disable=None, leave=False, delay=0.5) as progress:
        start = 0
        while start < len(items):
            batch = items[start : start + BATCH]
            while len(json.encode(batch)) > BATCH_SIZE_MAX and len(batch) > 1:
                batch = batch[: len(batch) // 2]
            yield start, batch
            start += len(batch)
            progress.update(len(batch))
