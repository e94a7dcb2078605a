"""Knows the machines of the cluster: their MAC addresses, and the floating addresses that they use (docs/machines.md).

A machine's own addresses are lasting leases, so they survive the loss of any host.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import islice
from typing import override

from msgspec.structs import replace

from ringipam.api.leases import Allocate
from ringipam.core.documents.kinds import MACHINES
from ringipam.core.durable import Stored
from ringipam.core.holders.wording import holder_meant, holder_to_end
from ringipam.core.lasting.dhcp_servers import Servers
from ringipam.core.lasting.lasting import Lasting, after_all
from ringipam.core.lasting.rules import NOT_COMPARED
from ringipam.core.lasting.task import IsWanted, OnResult, always, caller_has_gone
from ringipam.core.leases.allocator import Allocator
from ringipam.core.part import Part, Verbs
from ringipam.core.peer import Peer
from ringipam.core.settings import name_of
from ringipam.core.state import State
from ringipam.core.waiting import Waiting
from ringipam.errors import InUseError, NotFoundError, NotReadyError, RequestError, RingIpamError
from ringipam.features.machines.dhcp import Dhcp
from ringipam.features.machines.notice import Notice
from ringipam.features.machines.requests import (
    AddressMachine,
    AssociateMachine,
    InterfaceReport,
    MachineReport,
    MachinesReport,
    NoteUse,
    PutMachine,
    RemoveMachine,
    ShowMachines,
    Unseen,
)
from ringipam.model.address import address_text
from ringipam.model.lease import ENDING, GROUP, LAST_USE, MACHINE, USED_BY, USER, Lease, lasting_class, machine_id
from ringipam.model.machine import Machine
from ringipam.model.plan import DOCUMENT_LENGTH_MAX
from ringipam.model.public import NO_LABELS

LOOKED_MAX = 256
"""How many addresses a host looks for on its networks at a time."""
NOTE_MS = 3_000
"""How long this host tries to note the last use of an address."""
CHECK_MS = 100
"""How often a repeated change of hardware looks whether the first one has ended."""
CHANGE_MS = 10_000
"""How long DHCP servers may take to learn of another MAC address."""

type AboutMachine = PutMachine | AddressMachine | AssociateMachine | RemoveMachine


def add_parts(peer: Peer, stored: Stored) -> None:
    notice = Notice(peer.state, stored)
    peer.confirmations.rules.users[MACHINE] = Dhcp(peer.state, notice)
    Machines(peer.state, peer.allocator, peer.lasting)


class Machines(Part):
    def __init__(self, state: State, allocator: Allocator, lasting: Lasting) -> None:
        super().__init__(state)
        self._servers = Servers(state)
        self._allocator = allocator
        self._lasting = lasting
        self._changing: set[str] = set()
        """Machines whose addresses are about to get another MAC address."""
        self._removals: Waiting[RemoveMachine] = Waiting(state)
        self._associations: Waiting[AssociateMachine] = Waiting(state)

    @override
    def verbs(self) -> Verbs:
        return {
            PutMachine: partial(self._named, self._put),
            AddressMachine: partial(self._named, self._address),
            AssociateMachine: partial(self._named, self._associate),
            RemoveMachine: partial(self._named, self._remove),
            NoteUse: self._note_use,
            ShowMachines: self._show,
        }

    def _named[V: AboutMachine](self, handle: Callable[[int, V], None], request: int, verb: V) -> None:
        """Handle a request with the name of its machine as that was added."""
        meant = holder_to_end if isinstance(verb, RemoveMachine) else holder_meant
        handle(request, replace(verb, name=meant(self, machine_id(verb.name)).removeprefix("machine:")))

    def _known(self, name: str) -> Machine:
        machine = self.holders.machines.by_name.get(name)
        if machine is None:
            raise NotFoundError(f"there is no machine {name}: `ringipam machine add {name} --mac MAC` adds it")
        return machine

    def _store(self, name: str, machine: Machine | None) -> None:
        self.shared.of(MACHINES).set(name, machine.document() if machine else "")

    def _put(self, request: int, verb: PutMachine) -> None:
        """Add a machine, or change the MAC address of its first interface, which keeps its addresses."""
        former = self.holders.machines.by_name.get(verb.name)
        self._check_put(verb, former)
        is_choice = len(self._servers.hardware(verb.name)) > 1  # to undo it would choose the hardware that is off (S30)
        is_change = former is not None and former.mac != verb.mac
        held = self.register.of(machine_id(verb.name))
        leases = [lease for lease in held if is_change or (is_choice and lease.mac != verb.mac)]
        self._lasting.check_servers(leases)
        if is_change and not held and self._lasting.obstacle() == NOT_COMPARED:  # unknown leases would not change
            raise NotReadyError(NOT_COMPARED)
        had = _macs(held)
        machine = replace(former or Machine(verb.mac), mac=verb.mac, old_macs=tuple(sorted(had - {verb.mac})))
        if verb.description is not None:
            machine = replace(machine, description=verb.description)
        _check_size(verb.name, machine)
        before = None
        if leases and former is not None and len(had) == 1 and not is_choice:
            before = replace(former, mac=min(had), old_macs=())  # the document can be that of a request that fails too
            _check_size(verb.name, before)
        is_stored = is_choice or not (machine.old_macs and machine == former)
        if is_stored:
            self._store(verb.name, machine)
        if not leases:
            for lease in held:
                if lease.at in self.register.only_here:
                    self._lasting.note(lease, NO_LABELS, self.effects.now + CHANGE_MS, lambda _: None)
            self._await_leases(request, verb, self.effects.now + CHANGE_MS, is_stored)
            return
        self._change_leases(request, verb, leases, machine, before)

    def _change_leases(
        self, request: int, verb: PutMachine, leases: Sequence[Lease], machine: Machine, before: Machine | None
    ) -> None:
        """Give the leases the MAC address of `machine`, and answer. After a failure, go back to `before` if given."""

        def done(error: RingIpamError | None) -> None:
            self._changing.discard(verb.name)
            if error is None and self._is_overtaken(verb):
                error = _overtaken(verb)
            elif error is not None and before is not None:
                self._undo(verb.name, machine, before)
                for lease in leases:
                    self._lasting.confirm(lease, self.effects.now + CHANGE_MS)
            self.effects.reply(request, error)

        self._changing.add(verb.name)
        after = after_all(len(leases), done)
        for lease in leases:
            self._lasting.confirm(lease, self.effects.now + CHANGE_MS, after)

    def _await_leases(self, request: int, verb: PutMachine, due_ms: int, is_stored: bool) -> None:
        """A repetition succeeds only once the first request, which can still be undone, has changed the leases.

        Other members must have stored that, or it could end with this host (S29).
        """
        leases = self._lasting.of(machine_id(verb.name))
        if self._is_overtaken(verb):
            self.effects.reply(request, _overtaken(verb))
        elif _macs(leases) <= {verb.mac} and self.register.only_here.isdisjoint(lease.at for lease in leases):
            if not is_stored and self.holders.machines.mac_of(machine_id(verb.name)) == verb.mac:
                # Without a version of its own, an earlier change that this host has not heard of would replace it.
                self._store(verb.name, self._known(verb.name))
            self.effects.reply(request, None)
        elif self.effects.now >= due_ms:
            self.effects.reply(request, _unconfirmed(verb))
        else:
            self.timers.new(partial(self._await_leases, request, verb, due_ms, is_stored)).after(CHECK_MS)

    def _check_put(self, verb: PutMachine, former: Machine | None) -> None:
        holder = machine_id(verb.name)
        self._servers.check_mac(holder, verb.mac)
        if former is None or former.mac != verb.mac:
            self._lasting.name_clashes.check_one_meaning(holder)
        if any(lease.id != holder for lease in self.register.of_mac(verb.mac)):
            raise InUseError(f"{verb.mac} is another interface of {verb.name}: release its address first")
        if verb.name in self._changing:
            raise _overtaken(verb)
        for lease in (*self.register.of(holder), *self.leases.of(holder)):  # they can be from another ring
            if former is None and lease.mac not in ("", verb.mac):
                raise InUseError(
                    f"a machine {verb.name} has {lease.address} with {lease.mac}: add that one, or choose another name"
                )
            if former is not None and lease.first_mac == former.mac != verb.mac:  # it would become a device (S36)
                raise NotReadyError(
                    f"{lease.address} from another ring is not confirmed for {verb.name} yet: try again in 15 s, or"
                    " see `ringipam conflicts`"
                )

    def _undo(self, name: str, wanted: Machine, before: Machine) -> None:
        """Take back a change of hardware, if the old one still has all addresses. Later attachments and notes stay.

        That takes no address from the new hardware, which may be running: another request may have succeeded (S30).
        """
        now = self.holders.machines.by_name.get(name)
        holders = _macs(self.register.of(machine_id(name)))
        if now is not None and wanted.mac in self.holders.machines.macs_of(name) and holders == {before.mac}:
            later = replace(now, mac=before.mac, old_macs=())
            drops_later = now == wanted or len(later.document()) > DOCUMENT_LENGTH_MAX
            self._store(name, before if drops_later else later)

    def _is_overtaken(self, verb: PutMachine) -> bool:
        """Whether another change has replaced this one, or other hardware keeps a lease."""
        macs = set(map(self.holders.machines.mac_for, self._lasting.of(machine_id(verb.name))))
        return verb.mac not in self.holders.machines.macs_of(verb.name) or bool(macs - {verb.mac})

    def _address(self, request: int, verb: AddressMachine) -> None:
        """Allocate the address of the first interface, or of another one. Repeated, it is the same."""
        first = self._known(verb.name).mac
        other_mac = None if verb.mac in ("", first) else verb.mac
        holder = machine_id(verb.name, other_mac)
        if holder == machine_id(verb.name):
            self._servers.check_unique(verb.name)
        self._allocator.ask(request, Allocate(holder, None, verb.timeout_ms, pool=verb.pool))

    def _associate(self, request: int, verb: AssociateMachine) -> None:
        """Note that a machine uses a floating address, or end that.

        The owner of the address has to know first, as it releases none that is in use.
        """
        self._servers.check_unique(verb.name)
        lease = self.register.at(verb.address)
        shown = address_text(verb.address)
        is_marked = lease is not None and verb.name in lease.used_by  # perhaps by a request that failed
        if verb.on:
            machine = self._known(verb.name)
            _check_size(verb.name, replace(machine, floating=tuple({*machine.floating, verb.address})))
        if verb.on and (lease is None or lasting_class(lease.id) != USER):
            raise NotFoundError(f"{shown} belongs to no user: `ringipam allocate --user` gives one")
        if not verb.on and not is_marked and verb.address not in self._known(verb.name).floating:
            raise NotFoundError(f"the machine {verb.name} does not use {shown}", already_done=self.knows_documents())

        def is_wanted() -> bool:
            return verb.on or request in self._associations.open

        def done(error: RingIpamError | None) -> None:
            known = self.holders.machines.by_name.get(verb.name)
            if error is None and known is not None and len(self.holders.machines.macs_of(verb.name)) == 1:
                floating = set(known.floating)
                if verb.on:
                    floating.add(verb.address)
                else:
                    floating.discard(verb.address)
                self._store(verb.name, replace(known, floating=tuple(sorted(floating))))
            self._associations.answer(request, error)

        self._associations.add(request, verb)
        leases = [] if lease is None else [lease]
        mark = "1" if verb.on else ""
        self._mark(leases, verb.name, mark, done, is_wanted)

    def _mark(
        self, leases: Sequence[Lease], name: str, mark: str, done: OnResult, is_wanted: IsWanted = always
    ) -> None:
        """Note with the leases of floating addresses whether a machine uses them. A use stops a running release."""
        after = after_all(len(leases), done)
        labels = {f"{USED_BY}{name}": mark}
        if mark:
            labels[ENDING] = ""
        for lease in leases:
            self._lasting.note(lease, labels, self.effects.now + CHANGE_MS, after, is_wanted)

    def _remove(self, request: int, verb: RemoveMachine) -> None:
        """Release the addresses of a machine, and forget it."""
        self._lasting.name_clashes.check_one_meaning(machine_id(verb.name))
        leases = self._lasting.of_all(machine_id(verb.name))
        if (
            not leases and verb.name not in self.holders.machines.by_name
        ):  # with leases, another host may have removed it
            text = f"there is no machine {verb.name}: see `ringipam machine list`"
            raise NotFoundError(text, already_done=self.knows_documents())
        self._lasting.check_servers(leases)
        known = {lease.at: self.register.changes[lease.at] for lease in leases}

        def done(error: RingIpamError | None) -> None:
            ended = {lease.lease for lease in leases}
            later = [lease for lease in self._lasting.of_all(machine_id(verb.name)) if lease.lease not in ended]
            if error is None and later:
                error = NotReadyError(f"{verb.name} has got {later[0].address} meanwhile: see `ringipam machine list`")
            if error is None:
                self._store(verb.name, None)
            self._removals.answer(request, error)
            if error is not None and all(removal.name != verb.name for _, removal in self._removals.items()):
                self._mark(self._floating(verb.name), verb.name, "1", lambda _: None)  # the machine still has them

        def is_wanted() -> bool:
            return request in self._removals.open

        def unmarked(error: RingIpamError | None) -> None:
            held = filter(self.register.at, known)  # another removal may have ended some
            if error is None and any(self.register.changes[at] != known[at] for at in held):
                error = NotReadyError(f"{verb.name} was asked for or changed meanwhile: repeat this if it is still off")
            if error is None and is_wanted():
                self._lasting.end(leases, done, is_wanted)
            else:  # the machine may have been told its address again
                done(error or caller_has_gone())

        self._removals.add(request, verb)
        self._mark(self._floating(verb.name), verb.name, "", unmarked, is_wanted)

    def _floating(self, name: str) -> list[Lease]:
        machine = self.holders.machines.by_name.get(name)
        if not machine:
            return []
        return [lease for at in machine.floating if (lease := self.register.at(at)) is not None]

    def _note_use(self, request: int, verb: NoteUse) -> None:
        """Note the day of use with each lease, where all hosts see it."""
        today = self.effects.date().date().isoformat()
        for lease in filter(None, map(self.register.at, verb.seen)):
            if lease.last_use < today:
                self._lasting.note(lease, {LAST_USE: today}, self.effects.now + NOTE_MS, lambda _: None)
        unseen = (
            lease.at
            for network in verb.networks
            for lease in self.register.held_within(*network.range)
            if lease.class_ != GROUP and lease.last_use < today
        )
        self.effects.reply(request, Unseen(list(islice(self.rng.drawn(list(unseen)), LOOKED_MAX))))

    def _show(self, request: int, verb: ShowMachines) -> None:
        """All machines or one machine, as in `ringipam machine list --json`."""
        machines = self.holders.machines.by_name
        names = [holder_meant(self, machine_id(verb.name)).removeprefix("machine:")] if verb.name else sorted(machines)
        self.effects.reply(
            request,
            MachinesReport(
                [self._shown(name, machines[name]) for name in names if name in machines],
                {
                    name_of(peer): list(map(str, subnets))
                    for peer, subnets in self.holders.machines.dhcp.items()
                    if subnets and not self.members.gone(peer)
                },
            ),
        )

    def _shown(self, name: str, machine: Machine) -> MachineReport:
        leases = self.register.of_all(machine_id(name), held=True)
        by_mac: dict[str, list[str]] = {machine.mac: []}
        for lease in leases:
            by_mac.setdefault(lease.mac or self.holders.machines.mac_for(lease), []).append(str(lease.address))
        return MachineReport(
            machine=name,
            mac=machine.mac,
            addresses=[str(lease.address) for lease in leases],
            floating=list(map(address_text, machine.floating)),
            interfaces=[InterfaceReport(mac, addresses) for mac, addresses in by_mac.items()],
            description=machine.description,
        )

    @override
    def warnings(self) -> list[str]:
        """Interfaces with two addresses in a network. They got them on two sides of a partition.

        Also machines whose name other hardware has got from a host that did not know them.
        """
        warnings = []
        for lease in self.register.of_machines():
            name = lease.id.removeprefix("machine:")
            named = self.holders.machines.mac_of(lease.id)
            if named not in ("", lease.mac) and lease.mac in self._servers.hardware(
                name
            ) - self.holders.machines.macs_of(name):
                warnings.append(
                    f"the machine {name} is {named}, but {lease.mac} has its address {lease.address}. Switch one of"
                    " the two off. Then run `ringipam machine add` for the other"
                )
        for leases in self.register.doubled():
            by_subnet: dict[object, list[Lease]] = {}
            for lease in leases:
                by_subnet.setdefault(lease.subnet, []).append(lease)
            for same in by_subnet.values():
                if len(same) > 1:
                    both = " and ".join(f"{lease.address} ({lease.id})" for lease in same)
                    warnings.append(f"one interface has {both}: release an address only if the machine does not use it")
        return warnings


def _overtaken(verb: PutMachine) -> NotReadyError:
    return NotReadyError(f"the machine {verb.name} is being changed by another request: repeat yours")


def _unconfirmed(verb: PutMachine) -> NotReadyError:
    return NotReadyError(
        f"other hosts have not confirmed {verb.mac} for {verb.name}: repeat the request when `ringipam peers` shows all"
        " as alive"
    )


def _macs(leases: Iterable[Lease]) -> set[str]:
    return {lease.hardware for lease in leases} - {""}


def _check_size(name: str, machine: Machine) -> None:
    if len(machine.document()) > DOCUMENT_LENGTH_MAX:
        raise RequestError(f"too much to note about the machine {name}: shorten its description, or detach addresses")
