"""Confirms changes of lasting leases: other hosts have stored them before anybody is told (docs/design.md).

The owner of the address decides. It answers only after other members have stored the change, so that every removal
finds it (safety.md S29).
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Mapping, Sequence
from functools import partial

from msgspec.structs import replace

from ringipam.core.gossip.antientropy import compare_register
from ringipam.core.leases.outdated import Outdated
from ringipam.core.leases.servers import Servers
from ringipam.core.leases.silence import GONE_OR_BACK, who_knows_of_removal, why_owner_is_silent
from ringipam.core.leases.task import IsWanted, OnResult, Task, always, caller_has_gone
from ringipam.core.leases.users import Users
from ringipam.core.members.identity import hash_of
from ringipam.core.part import Messages, Part
from ringipam.core.settings import name_of
from ringipam.core.space.donor import Donor
from ringipam.core.state import State
from ringipam.core.wire.leases import ChangeLasting, LastingAnswer, Registration, StoreLasting
from ringipam.core.wire.members import Standing
from ringipam.errors import NotReadyError, PeerError, RingIpamError
from ringipam.model.lease import MAC_LABEL, USED_BY_MAX, WITHHELD, Lease

RETRY_MS = 500
COMPARE_MS = 1_000
FORWARDED_MS = 3_000
"""How long the owner tries to get a change confirmed that another host has asked for."""
ANSWERED_MAX = 1_000
TASKS_MAX = 10_000
"""Requests of other hosts are ignored while this many are open."""
NO_COPIES = "{} was launched with --copies 0, so an address cannot outlive it: restart it without that option"
NOT_COMPARED = "this host has just started, and has not yet learned all leases of users and machines: try again"
FENCED = "is fenced: see `ringipam status` there"


class Confirmations(Part):
    def __init__(self, state: State, donor: Donor) -> None:
        super().__init__(state)
        self._donor = donor
        self._servers = Servers(state)
        self._outdated = Outdated(state)
        self.users: dict[str, Users] = {}
        """Class of lasting leases → the part of the feature that uses them."""
        self._nobody = Users(state)
        self._counter = int.from_bytes(hash_of([self.history.commits.nonce])[:5])
        """Not from the number of starts, which an old disk or a clone repeats: it would get the answers of another."""
        self._tasks: list[Task] = []
        self._stopped: dict[int, int] = {}
        """Address → the number of the change with which all DHCP servers, or all hosts of a group, have stopped.

        Only then may a *second step* end the lease, or give it another MAC address or mode. That must still be the
        latest change, as a request can be late. After a restart, the first step has to be repeated."""
        self.told: dict[int, str] = {}
        """Address → its lease, if a request for that has succeeded here since the start."""
        self.unready: dict[int, set[str]] = {}
        """Address → the members that had to confirm its latest change, and did not."""
        self._answered: OrderedDict[tuple[object, ...], str] = OrderedDict()
        """The latest requests of other hosts that were answered, with the reason for a refusal or ""."""
        self._timer = self.timers.new(self._go_on)
        self._comparing = self.timers.new(self._compare, COMPARE_MS)
        state.cancellers.append(self.cancel)

    def messages(self) -> Messages:
        return {StoreLasting: self.store, ChangeLasting: self.asked, LastingAnswer: self.answered}

    # ── this host's requests ─────────────────────────────────────────────────────────────────────

    def obstacle(self) -> str:
        """Why no change of a lasting lease can be confirmed now, or ""."""
        if not self.settings.copies:
            return NO_COPIES.format(self.settings.name)
        if self._reachable() or not self._members():
            return NOT_COMPARED if self.may_lack_leases() else ""
        names = ", ".join(map(self.members.title, self._members()))
        return f"another host must store it, and {names} cannot be reached: {GONE_OR_BACK}"

    def has_members(self) -> bool:
        return bool(self._members())

    def may_lack_leases(self) -> bool:
        return bool(self.settings.copies and not self.register.compared and self._members())

    def label(
        self, lease: Lease, labels: Mapping[str, str], due_ms: int, on_result: OnResult, is_wanted: IsWanted = always
    ) -> None:
        """Change labels of a lease, or only have it confirmed. Calls `on_result` then, or with an error if that fails.

        An empty value deletes a label.
        """
        self._add(Task(lease, False, due_ms, on_result, self.register.changes[lease.at].number, is_wanted, labels))

    def end(self, lease: Lease, due_ms: int, on_result: OnResult, is_wanted: IsWanted) -> None:
        """End a lease. If it has ended already, that is confirmed again."""
        self._add(Task(lease, True, due_ms, on_result, self.register.changes[lease.at].number, is_wanted))

    def users_of(self, lease: Lease) -> Users:
        return self.users.get(lease.class_, self._nobody)

    def addresses(self) -> set[int]:
        """The addresses with a change that is not confirmed yet."""
        return {task.lease.at for task in self._tasks}

    def cancel(self, request: int) -> None:
        """A task may not be wanted any more."""
        if any(task.is_wanted is not always for task in self._tasks):
            self._timer.within()

    def _add(self, task: Task) -> None:
        self._tasks.append(task)
        self._advance(task)

    def _finish(self, task: Task, error: RingIpamError | None = None) -> None:
        self._tasks.remove(task)
        self.unready.pop(task.lease.at, None)
        if task.change is not None and (unready := {*self._must_stop([task.change])} - task.confirmed):
            self.unready[task.lease.at] = unready
        if error is None and not task.release:
            if task.change is not None and (task.withdraws or self._must_stop([task.change])):
                self._stopped[task.lease.at] = task.change.number
            else:
                self.told[task.lease.at] = task.lease.lease
        task.on_result(error)

    def _members(self) -> list[str]:
        return [peer for peer in self.members.others() if self.members.standing(peer) is Standing.MEMBER]

    def _reachable(self) -> list[str]:
        return list(filter(self.members.reachable, self._members()))

    def _needed(self, task: Task) -> int:
        """How many other hosts must have stored a change: all `--copies` that can be reached, but never none (S29)."""
        able = len({*self._reachable()} - (task.fenced - task.confirmed))
        return min(self.settings.copies, len(self._members()), max(1, able))

    def _advance(self, task: Task) -> None:
        """Take the next step: decide if this host owns the address, else ask the owner."""
        if not task.is_wanted():
            self._finish(task, caller_has_gone())
            return
        address = task.lease.at
        owner = self.possession.ring.at(address).owner
        if owner == self.me:
            ends = (task.release or task.withdraws) and self.possession.may_end_leases(address)
            able = ends or self.possession.possesses(address, address + 1)
            if able and self.members.me.standing is Standing.MEMBER:
                self._decide(task)
        elif self.effects.now >= task.ask_ms and self.members.reachable(owner):
            if task.question:  # its sender asks again, and may know the owner by then
                self._tasks.remove(task)
                return
            if task.change is not None:
                task.change, task.number = None, 0
            wanted = task.lease.lease, task.known, task.release, task.labels, self.shared.of_machine(task.lease)
            self._ask(task, [owner], lambda number: ChangeLasting(number, address, *wanted))
        if task.ask_ms <= self.effects.now:  # nothing can be done now
            task.ask_ms = self.effects.now + RETRY_MS
        self._timer.within(min(task.ask_ms, task.due_ms) - self.effects.now)

    def _ask(self, task: Task, peers: Sequence[str], question: Callable[[int], ChangeLasting | StoreLasting]) -> None:
        if not task.number:
            self._counter += 1
            task.number = self._counter
        task.ask_ms = self.effects.now + RETRY_MS
        for peer in peers:
            self.effects.send(peer, question(task.number))

    def _decide(self, task: Task) -> None:
        """Store the change, unless there is a reason against it."""
        address = task.lease.at
        known, claim = self.register.changes[address], self.possession.ring.at(address)
        if known.claim > claim:
            return  # this host does not own the address any more, and is about to learn that
        current = known.lease.lease == task.lease.lease
        if task.change is None:
            if error := self._objection_to(task, known):
                self._finish(task, error)
                return
            returned = task.labels.get(MAC_LABEL, "") == known.lease.mac_withheld != ""
            if self.obstacle() and not returned:
                return  # nothing was sent yet, so the request can still be refused
        elif not task.release and not (current and known.held):
            self._finish(task, task.released_meanwhile())
            return
        elif current and known.held and any(known.lease.labels.get(key, "") != one for key, one in task.wanted.items()):
            self._finish(task, task.changed_meanwhile())
            return
        if task.change is None and task.wanted and current and known.held:
            withheld = {WITHHELD: known.lease.mac} if task.withdraws and known.lease.mac else {}
            if task.wanted.get(MAC_LABEL, "") not in ("", known.lease.hardware) and self._members():
                self.register.note_only_here(address)
            known = known._replace(lease=known.lease.changed({**task.wanted, **withheld}))
        # A repeated confirmation is a new change, so that no earlier request can release the lease any more.
        is_new = task.change is None and not task.release
        again = is_new and all(other.change != known for other in self._tasks)
        if is_changed := again or known.claim != claim or known.lease != self.register.changes[address].lease:
            self.register.restamp(known, claim, known.number + 1)
            if self._stopped.pop(address, None) == known.number and task.release:
                self._stopped[address] = known.number + 1  # a second release may join this one
            known = self.register.changes[address]
        if task.change != known:
            task.has_joined = is_new and not is_changed and task.keeps_lease
            task.change, task.number, task.ask_ms = known, 0, self.effects.now
            task.confirmed.clear()
            task.refused.clear()
            task.fenced.clear()
        self._collect(task, known)

    def _collect(self, task: Task, change: Registration) -> None:
        """Finish the task if enough other members have stored its change, else ask them.

        A member without a witness does not count, as a removal might not ask it for its copy (S4). DHCP servers also
        have to offer the address as the change says. Only if an interface gets an address, some may learn it later.
        """
        address = change.address
        ends = task.release and change.held and change.lease.lease == task.lease.lease
        if ends and change.lease.mac and self._servers.of(change.lease):  # it had none to stop when it began (S30)
            self._finish(task, NotReadyError(f"{task.title}: a DHCP server has begun to offer it. Repeat the request"))
            return
        unready = set() if task.release else set(self._servers.of(change.lease))
        if not task.withdraws:
            unready.difference_update(self._servers.unreached(change.lease), task.fenced)
        unready |= set(self.users_of(change.lease).must_stop(change.lease) if change.held else ())
        unready -= task.confirmed
        members = self._members()
        witnessed = list(filter(self._donor.has_witness, members))
        is_stored = len(task.confirmed.intersection(witnessed)) >= self._needed(task)
        begins = is_stored and self.register.note_copied(address)
        if change.held and not task.release and self._servers.lacks_server(change.lease):
            is_stored = False
        if is_stored and not unready and task.has_joined:
            self._renew(change)
        elif is_stored and not unready:
            if ends:
                self._free(change)
            self._finish(task)
        elif is_stored and unready <= task.refused.keys():
            self._finish(task, self._too_late(task))
        elif begins and self.me in unready:
            self._when_done_here([change], partial(self._done_here, task, change))
        elif self.effects.now >= task.ask_ms:
            segments = tuple(self.possession.ring.segments(address, address + 1))
            missing = [
                peer for peer in filter(self.members.reachable, self.members.others()) if peer not in task.confirmed
            ]
            known, machine = _hash(self._must_stop([change])), self.shared.of_machine(change.lease)
            self._ask(task, missing, lambda number: StoreLasting(number, segments, (change,), known, machine))
            for peer in (one for one in members if one not in witnessed):
                self._donor.request_witness(peer)
            if self.me in unready and address not in self.register.only_here:
                self._when_done_here([change], partial(self._done_here, task, change))

    def _renew(self, change: Registration) -> None:
        """Confirm a lease once more for the requests that have joined this change, as a late release can name it (S29).

        With a new change for each of them, requests that follow each other closely would never end.
        """
        self.register.restamp(change, change.claim, change.number + 1)
        for task in [task for task in self._tasks if task.change == change]:
            if task in self._tasks:
                self._advance(task)

    def _must_stop(self, changes: Sequence[Registration]) -> tuple[str, ...]:
        """The members that have to confirm these changes, as far as this host knows them."""
        return tuple(sorted({peer for one in changes for peer in self.users_of(one.lease).must_stop(one.lease)}))

    def _free(self, change: Registration) -> None:
        """The end of a lease was confirmed: from now on, others can get the address."""
        ended = self.use.end_lasting(change)
        self.effects.retry_requests = True
        for peer in self.members.others():
            self.effects.send(peer, StoreLasting(0, (), (ended,)))

    def _when_done_here(
        self, changes: Sequence[Registration], on_result: Callable[[str], None], problem: str = ""
    ) -> None:
        """Call `on_result` once this host uses these addresses as the changes say, or with the reason why not."""
        if problem or not changes:
            on_result(problem)
            return
        first = changes[0].lease
        later = partial(self._when_done_here, [one for one in changes if one.lease.class_ != first.class_], on_result)
        self.users_of(first).when_done([one.lease for one in changes if one.lease.class_ == first.class_], later)

    def _done_here(self, task: Task, change: Registration, problem: str) -> None:
        """This host uses or offers the address as a change says, or does not."""
        if task in self._tasks and task.change == change:
            self._note_answer(task, self.me, problem)

    def _note_answer(self, task: Task, peer: str, problem: str) -> None:
        if problem:
            task.refused[peer] = problem
        else:
            task.confirmed.add(peer)
            task.refused.pop(peer, None)
        self._advance(task)

    def _objection_to(self, task: Task, known: Registration) -> RingIpamError | None:
        """Why a request is refused before anything is changed."""
        current = known.lease.lease == task.lease.lease
        if not task.release and not (current and known.held):
            return task.released_meanwhile()
        ends = task.release and current and known.held
        if ends and known.number > task.known:
            return NotReadyError(f"{task.lease.id} has asked for {task.lease.address} again: repeat the release")
        users = known.lease.used_by
        if ends and users:
            first = f"`ringipam machine detach {users[0]} {known.lease.address}`"
            return NotReadyError(f"{known.lease.address} is used by the machines {', '.join(users)}: first run {first}")
        if task.detaches and known.number > task.known:
            return task.changed_meanwhile()  # the machine may have been attached again
        if len(known.lease.changed(task.labels).used_by) > max(len(users), USED_BY_MAX):
            return NotReadyError(f"{known.lease.address} is used by {len(users)} machines already: detach one first")
        have_stopped = self._stopped.get(known.address) == known.number
        if ends and not have_stopped and self._servers.of(known.lease):
            # The request is late, or its host has just joined and did not know that a server has to stop first (S30).
            return NotReadyError(f"{known.lease.address} may still be offered by DHCP: repeat the release")
        if not have_stopped and self.users_of(known.lease).is_second_step(known.lease, task.labels):
            return task.changed_meanwhile()
        mac = task.labels.get(MAC_LABEL)
        if mac and mac != known.lease.mac and self._servers.of(known.lease):
            # Only an address that no server offers to anybody else may get another MAC address (S30).
            return None if have_stopped or known.lease.mac_withheld == mac else task.changed_meanwhile()
        return None

    # ── other hosts ──────────────────────────────────────────────────────────────────────────────

    def asked(self, sender: str, message: ChangeLasting) -> None:
        """Another host forwards a request about an address that this host owns."""
        known = self.register.changes.get(message.address)
        # A machine that goes back to a snapshot of its memory uses numbers again.
        question = sender, message.number, message.lease, message.known, message.release, *message.labels.items()
        if any(task.question == question for task in self._tasks):
            return
        if (reason := self._answered.get(question)) is not None:  # that answer was lost, or is late
            self._answer(sender, message.number, message.address, reason)
            return
        if sender not in self.members or len(self._tasks) >= TASKS_MAX:
            return  # it asks again
        if known is None:
            self._answer(sender, message.number, message.address, "nobody has this address: repeat the request")
            return

        def on_result(error: RingIpamError | None) -> None:
            reason = self._answered[question] = error.message if error else ""
            if len(self._answered) > ANSWERED_MAX:
                self._answered.popitem(last=False)
            self._answer(sender, message.number, message.address, reason)

        self.shared.learn(message.machine, sender)
        due_ms = self.effects.now + FORWARDED_MS
        lease = replace(known.lease, lease=message.lease)
        labels = self._servers.labels_for(known.lease, message)
        self._add(Task(lease, message.release, due_ms, on_result, message.known, always, labels, question))

    def _answer(self, asker: str, number: int, address: int, reason: str) -> None:
        known = self.register.changes.get(address)
        machine = self.shared.of_machine(known.lease) if known else ()
        self.effects.send(asker, LastingAnswer(number, not reason, (known,) if known else (), reason, machine=machine))

    def store(self, sender: str, message: StoreLasting) -> None:
        """Store changes. Confirm that only if every removal of the sender will find them here (S29)."""
        self.possession.check_segments(message.segments)
        if message.number and any(change.claim.owner != sender for change in message.changes):
            raise PeerError(f"{sender} changes lasting leases of addresses that it does not own")
        self.possession.join(message.segments, sender)
        self.shared.learn(message.machine, sender)
        self._outdated.learn(message.changes, sender)
        if message.number and sender in self.members:
            newer = tuple(
                known for change in message.changes if (known := self.register.changes[change.address]) != change
            )

            def answer(reason: str) -> None:
                must_stop = self._must_stop(message.changes)
                members = () if _hash(must_stop) == message.members else must_stop
                said = LastingAnswer(message.number, not reason, newer, reason, members, is_fenced=reason == FENCED)
                self.effects.send(sender, said)

            if reason := self._objection(sender, message, newer):
                answer(reason)
            else:
                self._when_done_here(message.changes, answer)

    def _objection(self, sender: str, message: StoreLasting, newer: Sequence[Registration]) -> str:
        """Why this member does not confirm that it has stored these changes, or ""."""
        if (self.history.on_hold and not self.history.fenced) or self.members.me.standing is not Standing.MEMBER:
            return "cannot keep a copy now"
        if self.members.may_be_removed(sender):
            return f"does not know whether {name_of(sender)} was removed: {who_knows_of_removal(self, sender)}"
        if newer or any(self.possession.ring.at(change.address) > change.claim for change in message.changes):
            return "knows a later change"
        return FENCED if self.history.fenced else ""  # last, as the owner then does without this member

    def answered(self, sender: str, answer: LastingAnswer) -> None:
        self.shared.learn(answer.machine, sender)
        self._outdated.learn(answer.changes, sender)
        self.members.learn_names(answer.members, sender)  # one may have joined during a partition (V6)
        for task in [task for task in self._tasks if task.number == answer.number]:
            if task.change is not None:
                task.fenced = task.fenced | {sender} if answer.is_fenced else task.fenced - {sender}
                self._note_answer(task, sender, "" if answer.done else answer.reason)
            elif sender == self.possession.ring.at(task.lease.at).owner:
                if answer.done:
                    self._finish(task, task.against_done(self.register.at(task.lease.at)))
                elif not task.release and (number := self.register.changes[task.lease.at].number) > task.known:
                    # The owner knew more: ask again. Attempts that are changes themselves pause after the first.
                    task.ask_ms = self.effects.now + (RETRY_MS if task.refusal and not task.detaches else 0)
                    task.known, task.number, task.refusal = number, 0, answer.reason
                    self._advance(task)
                else:
                    self._finish(task, NotReadyError(answer.reason))

    # ── time ─────────────────────────────────────────────────────────────────────────────────────

    def enter(self) -> None:
        if self.settings.copies:
            self._comparing.within()

    def _compare(self) -> None:
        """Compare the register with another member's, until this host is known to lack nothing."""
        reachable = self._reachable()
        if self._members() and not reachable:  # the others may give addresses to users without this host
            self.register.compared = False
        if reachable and not self.register.compared:
            salt = self.rng.bits64().to_bytes(8, "big")
            self.effects.send(self.rng.pick(reachable), compare_register(self.register, salt))
            self._comparing.within(RETRY_MS)

    def _go_on(self) -> None:
        for task in list(self._tasks):
            if task not in self._tasks:
                continue  # the end of another one has ended it
            if self.effects.now >= task.due_ms:
                self._finish(task, self._too_late(task))
            else:
                self._advance(task)

    def _too_late(self, task: Task) -> NotReadyError:
        """Say who did not answer, and what to do."""
        owner = self.possession.ring.at(task.lease.at).owner
        if owner != self.me:
            has_said_why = task.refusal.startswith(task.title) and self.members.reachable(owner)
            return NotReadyError(task.refusal if has_said_why else f"{task.title}: {why_owner_is_silent(self, owner)}")
        if task.change is None:
            leaving = "this host is leaving" if self.members.me.standing is not Standing.MEMBER else ""
            doubt = "the address is in doubt: see `ringipam conflicts`"
            return NotReadyError(f"{task.title}: {self.history.on_hold or leaving or self.obstacle() or doubt}")
        if self._servers.lacks_server(task.change.lease):
            where = self.pools.all[self.pools.of(task.lease.at)].cidr
            return NotReadyError(f"{task.title}: no host serves {where} by DHCP: launch one with --dhcp own")
        silent = [self.members.title(peer) for peer in self._members() if peer not in {*task.confirmed, *task.refused}]
        reasons = [f"{self.members.title(peer)} {reason}" for peer, reason in task.refused.items()]
        if not (reasons or silent):  # a server is asked also if it is on this host, or on one that is leaving
            servers = (peer for peer in self._servers.of(task.change.lease) if peer not in task.confirmed)
            silent = [f"the DHCP server of {name_of(peer)}" for peer in servers]
        if silent:
            reasons.append(f"{', '.join(silent)} did not answer")
        return NotReadyError(f"{task.title}: {'; '.join(reasons) or 'time ran out'}. Repeat the request")


def _hash(peers: Sequence[str]) -> bytes:
    return hash_of(peers) if peers else b""
