"""Lets a host leave: it gives all its ranges to other members, its *heirs*, and has left once they have stored them.

    member ── Leave ──▶ leaving ── all members confirm ──▶ giving ── the heirs confirm ──▶ left, and fenced

A member confirms that it grants the leaver nothing more, and reports what the leaver owns. The reports reveal grants
that are still on their way. The leaver must never give anything away before all members have confirmed, or give away an
address that is still in use. After a restart, it continues by itself.

The leaver ends no lease that its removal would adopt, such as a printer's claim (S45). A single address becomes a
lasting lease, which all members store before they confirm. A block cannot, so a host with a block refuses to leave.

Both sides of the protocol are here (docs/design/rounds.md, "Leaving and removal"; safety.md S11).
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import chain, islice
from typing import override

from msgspec import UNSET

from ringipam.api.cluster import HeirsReport, Leave
from ringipam.api.leases import LeaseReport
from ringipam.core.documents.kinds import BY_OPERATORS, PLAN
from ringipam.core.exchange import REPEAT_MS
from ringipam.core.gossip.antientropy import compare_members, compare_register
from ringipam.core.holders.release_rules import check_not_lent
from ringipam.core.holders.wording import instead_of_release
from ringipam.core.identity.former import still_asks
from ringipam.core.lasting.lasting import Lasting
from ringipam.core.leases.releases import Releases
from ringipam.core.ownership.donor import Donor
from ringipam.core.part import Messages, Part, Verbs
from ringipam.core.recovery.claims_after_reboot import ClaimsAfterReboot
from ringipam.core.ring.intervals import difference
from ringipam.core.ring.shares import divide_among_heirs
from ringipam.core.rounds.adoption import Adoption
from ringipam.core.rounds.pledges import Pledges
from ringipam.core.rounds.rounds import Rounds
from ringipam.core.settings import name_of
from ringipam.core.state import State
from ringipam.core.waiting import Waiting
from ringipam.core.wire.claims import Segment
from ringipam.core.wire.members import Standing
from ringipam.core.wire.rounds import LeaveConfirmed, LeaveNotice
from ringipam.errors import FencedError, NotReadyError, PeerError, RequestError, RequestTimeoutError
from ringipam.model.address import Range, address_text
from ringipam.model.counts import count_text
from ringipam.model.lease import (
    ACTIVE,
    BLOCK,
    IN_DETAILS_MAX,
    STATIC,
    Lease,
    as_claimed,
    for_details,
    holder_text,
    is_configured_spare,
    is_gateway_id,
    is_on_an_interface,
    is_tunnel_address,
    pod_of,
    spare_pool,
    with_address,
)

SEGMENTS_MAX = 10_000
GIFTS_MAX = 256
"""Ranges given away in one step, which limits the size of messages."""
CLAIMED = (
    ". If a device goes on using a claimed address, such as the address of {}, exclude the address in the address plan"
    " before the release. Claim it on another host afterwards"
)
"""For a claim that cannot outlive its host, as with `--copies 0`."""
PODS = (
    "pods of DaemonSets stay after a drain, so never use --drop-leases while this node runs. Instead, `kubectl drain`"
    " the node, switch it off, and run `ringipam remove-peer {} --off` on another node"
)
DROP = "--drop-leases (drop_leases=True)"
LEASES_NAMED = 5
LEFT = "this host has left the ring: stop its daemon; `ringipam rejoin` instead would make it a new member"


@dataclass(slots=True)
class _Departure:
    """The leaver's record of what others have confirmed."""

    first: int
    """The number that every peer must confirm. It is unique per boot, as answers from an earlier boot may arrive."""
    number: int
    """Increases with every gift."""
    needed: dict[str, int] = field(default_factory=dict)
    """Heir → the number of its last gift, which it must confirm."""
    answered: dict[str, int] = field(default_factory=dict)
    willing: dict[str, bool] = field(default_factory=dict)
    heirs: dict[str, int] = field(default_factory=dict)
    """Heir → how many addresses it was given."""

    def ask_all_again(self) -> None:
        """Void all confirmations, as they do not cover a new lasting lease. An heir would issue its address."""
        self.number += 1
        self.first = self.number
        self.needed.clear()


class Leaving(Part):
    def __init__(
        self,
        state: State,
        releases: Releases,
        lasting: Lasting,
        after_reboot: ClaimsAfterReboot,
        donor: Donor,
        rounds: Rounds,
        pledges: Pledges,
    ) -> None:
        super().__init__(state)
        self._releases = releases
        self._lasting = lasting
        self._after_reboot = after_reboot
        self._adoption = Adoption(state)
        self._has_warned = False
        """Whether a request was refused because of holders from another ring.

        Until then, `--drop-leases` drops only the leases of containers.
        """
        self._donor = donor
        self._rounds = rounds
        self._pledges = pledges
        self._departure: _Departure | None = None
        self._requests: Waiting[Leave] = Waiting(state, self._too_late)
        self._asking = self.timers.new(self._ask_again)

    @override
    def messages(self) -> Messages:
        return {LeaveNotice: self.departed, LeaveConfirmed: self.said}

    @override
    def verbs(self) -> Verbs:
        return {Leave: self.ask}

    @override
    def start(self) -> None:
        """Continue after a restart."""
        if self.members.me.standing is Standing.LEAVING:
            self._departure = self._new_departure()
            self._asking.within()

    # ── the leaver ───────────────────────────────────────────────────────────────────────────────

    def ask(self, request: int, verb: Leave) -> None:
        self._lasting.share()  # a pool of devices may be new
        self._check(verb)
        self._requests.add(request, verb, verb.timeout_ms)
        if self._departure is None or verb.drop_leases:
            for lease in self._ending():
                if not is_on_an_interface(lease):
                    self._releases.drop(lease)
        if self._departure is None:
            self.members.set_standing(Standing.LEAVING)
            self.effects.log("warning", "leaving the ring: all ranges go to heirs")
            self._departure = self._new_departure()
        self._ask_again()

    def _ending(self) -> list[Lease]:
        """The leases that end when this host leaves."""
        return [lease for lease in self.leases if not self._adoption.would_adopt(lease)]

    def _staying(self) -> list[Lease]:
        """The leases that must outlive this host, and are not lasting yet."""
        return list(filter(self._adoption.would_adopt, self.leases))

    @property
    def has_left(self) -> bool:
        """Whether this host has left. This stays true if somebody removes the host afterwards."""
        return self.members.me.standing is Standing.LEFT or self.history.fenced == LEFT

    def _new_departure(self) -> _Departure:
        first = (self.history.boot << 32) + 1
        return _Departure(first, first)

    def _check(self, verb: Leave) -> None:
        """Raise an error if this host cannot leave."""
        if self.has_left:
            raise RequestError(LEFT, already_done=True)
        if self.history.fenced:
            raise FencedError(f"this host is fenced, so it cannot leave: {self.history.fenced}")
        if not self.possession.cluster:
            raise NotReadyError("there is no ring yet to leave")
        if not self.members.others():
            raise RequestError("this host is alone in its ring, so no other host could take over")
        if self.history.recovering:
            raise NotReadyError("this host is looking for its former leases: try again in a few seconds")
        if self._departure is None and not verb.drop_leases:
            self._check_recovered()
        if self._rounds.coordinating:
            raise RequestError("a removal is under way here: wait until it is over")
        if self.possession.conflicts:
            raise RequestError("addresses are in doubt here: see `ringipam conflicts`, and resolve them first")
        check_not_lent(self.leases)
        self._check_lasting(verb)
        _check_no_blocks(self._staying(), name_of(self.me))
        if not verb.drop_leases and self._departure is None:
            check_no_holders(self._ending(), name_of(self.me))

    def _check_recovered(self) -> None:
        """Raise an error if leases are lost, or may still come back (S27). Their addresses would go to heirs."""
        if silent := self.former.unanswered(list(self.former.sought)):
            raise NotReadyError(
                f"this host {still_asks(silent)}: bring {name_of(silent[0])} back. If nothing runs here any more, use"
                f" {DROP}",
                hosts=list(map(name_of, silent)),
            )
        if named := self._after_reboot.named():
            raise RequestError(
                f"this host still gets {named} back. First remove its old peer (see `ringipam status`). If these"
                f" holders are gone already, use {DROP}"
            )
        if lost := self.unleased.lost_leases:
            raise RequestError(
                f"{address_text(min(lost))} is in use here without a lease: stop its holder (see `ringipam status`)."
                f" If the holder is gone already, use {DROP}",
                addresses=list(map(address_text, sorted(lost)[:IN_DETAILS_MAX])),
            )

    def _check_lasting(self, verb: Leave) -> None:
        """Raise an error if only this host knows a user, machine or device (S36). They outlast its containers."""
        if devices := self._lasting.unshared_devices():
            why = self._lasting.obstacle() or "see `ringipam status`"
            raise RequestError(f"no other host knows the device {with_address(devices[0])} yet: {why}")
        brought = (*self.leases.lasting.values(), *self.holders.reserved())
        for lease in brought:
            has = f"{lease.id} has {lease.address} from another ring"
            if self.ranges.of(lease.at) is not None:
                raise RequestError(f"{has}, which no other host knows yet: see `ringipam conflicts`, or try again")
            if not (verb.drop_leases and (self._has_warned or self._departure is not None)):
                self._has_warned = True
                raise RequestError(
                    f"{has}, outside the ranges: see `ringipam status`. To forget all holders from another ring"
                    f" ({len(brought)}), repeat the request with {DROP}",
                    leases=for_details(brought),
                )

    def _too_late(self, verb: Leave) -> RequestTimeoutError:
        waited = f"this host has not left within {verb.timeout_ms / 1000:g} s"
        missing = self._missing(self._departure) if self._departure else []
        text = f"{waited}, but keeps trying: waiting for {self.waiting_for()}"
        return RequestTimeoutError(text, hosts=list(map(name_of, missing)))

    def _ask_again(self) -> None:
        self._asking.after(REPEAT_MS)
        self._advance(asks=True)

    def waiting_for(self) -> str:
        """Why this host has not left yet, for `status` and errors."""
        departure = self._departure
        if departure is None:
            return ""
        if any(map(is_configured_spare, self.leases)):
            return "spare addresses to be removed from the interfaces"
        if any(map(is_tunnel_address, self.leases)):
            return "this host's address to be removed from its tunnel"
        if self.holders.machines.dhcp.get(self.me):
            return "the DHCP server of this host to stop"
        if (lease := self._restored()) is not None:
            return f"the release of {with_address(lease)}, whose lease came back from a copy: stop its holder first"
        if staying := self._staying():
            return f"this host to own {with_address(staying[0])}: if it has lost its disk, remove its old peer"
        missing = []
        for peer in self._missing(departure):
            away_s = self.members.unreachable_s(peer, self.effects.now)
            far = "" if self.members.reachable(peer) else f" (unreachable for {away_s} s: remove it if it is dead)"
            missing.append(f"{self.members.title(peer)}{far}")
        if missing:
            return f"{', '.join(missing)} to agree"
        if self._pledges.bound or self.possession.suspended.size:
            return "the end of a removal"
        if self.possession.conflicts:
            return "conflicts to be resolved: see `ringipam conflicts`"
        if any(self.holders.configured_within(*owned) for owned in self._owned()):
            return "virtual addresses to be removed from the interfaces"
        return "a host that can take the ranges" if self._owned() else "the disk"

    def _missing(self, departure: _Departure) -> list[str]:
        """The members that have not confirmed what they must."""
        return [
            peer
            for peer in self.members.others()
            if departure.answered.get(peer, 0) < departure.needed.get(peer, departure.first)
        ]

    def _restored(self) -> Lease | None:
        """A lease that came back after this host began to leave (S27). Its address must not go to an heir."""
        blocks = (lease for lease in self._staying() if lease.class_ == BLOCK)
        used = (lease for lease in self._ending() if _is_used(lease) and self.ranges.of(lease.at) is not None)
        return next(chain(blocks, used), None)

    def _owned(self) -> list[Range]:
        return self.possession.ring.ranges_of(self.me)

    def _advance(self, *, asks: bool = False) -> None:
        departure = self._departure
        if departure is None:
            return
        if self.members.me.standing is Standing.REMOVED:
            self._departure = None
            self._asking.stop()
            self._requests.answer_all(FencedError(f"this host cannot leave any more: {self.history.fenced}"))
            return
        if self._adoption.hand_over():
            departure.ask_all_again()
        if any(map(is_on_an_interface, self.leases)) or self.holders.machines.dhcp.get(self.me):
            return  # the daemon is about to end these leases and its DHCP server
        if self._restored() is not None or self._staying():
            return
        # A member that has not confirmed may still grant this peer something. So nothing is given away before all have.
        if not self._missing(departure):
            asks |= self._bequeath(departure)
            # A removal that has this peer's pledge relies on its view. So this peer stays until the removal has ended.
            if not self._missing(departure) and not self._owned() and not self._pledges.bound:
                self._finish(departure)
                return
        if asks:
            self._ask_members(departure)

    def _ask_members(self, departure: _Departure) -> None:
        self._asking.after(REPEAT_MS)
        gifts = self._gifts()
        for peer in self._missing(departure):
            number = departure.needed.get(peer, departure.first)
            given = tuple(gifts.get(peer, ())[:SEGMENTS_MAX])
            self.effects.send(peer, LeaveNotice(number, self.members.me, given))

    def _gifts(self) -> dict[str, list[Segment]]:
        """Peer → all ranges that this peer has given it. They are read from the ring, which survives a restart."""
        found: dict[str, list[Segment]] = {}
        for segment in self.possession.ring.segments():
            if segment.claim.writer == self.me:
                found.setdefault(segment.claim.owner, []).append(segment)
        return found

    def _bequeath(self, departure: _Departure) -> bool:
        """Give the ranges to reachable heirs. Returns whether an heir may have something to confirm now."""
        heirs = [peer for peer in self.members.others() if departure.willing.get(peer) and self.members.reachable(peer)]
        if not heirs or not self.possession.possessed():
            return False
        gifts = chain.from_iterable(self._shares(cidr.range, heirs) for cidr in self.ranges.all)
        for piece, heir in islice(gifts, GIFTS_MAX):
            if self._donor.eligible(heir):
                self._donor.give(heir, 0, piece)
                departure.heirs[heir] = departure.heirs.get(heir, 0) + piece.size
                departure.number += 1
                departure.needed[heir] = departure.number
        return True

    def _shares(self, within: Range, heirs: list[str]) -> Iterator[tuple[Range, str]]:
        """The parts of this peer's space in one range, each with its heir."""
        owners = self.possession.ring.owners(*within)
        owned = difference(self.possession.possessed(*within), self.holders.configured_within(*within))
        shares = {heir: owners.get(heir, 0) for heir in heirs}
        return divide_among_heirs(owned, shares, self.possession.ring.adjacent_owners)

    def said(self, peer: str, farewell: LeaveConfirmed) -> None:
        """A member has stored that this peer leaves, and reports what this peer owns.

        The report counts only once the member knows all lasting leases that this peer knows. Otherwise an heir would
        issue their addresses (S29), and this peer may have one of the last copies. The member must also know this
        peer's changes of the plan and of machines.
        """
        departure = self._departure
        self.possession.check_segments(farewell.segments)
        if departure is None or peer not in self.members or self.members.gone(peer):
            return
        self.members.learn_names(farewell.members, peer)
        self.possession.join(farewell.segments, peer)
        if farewell.register != self.register.whole:
            self.effects.send(peer, compare_register(self.register, self.rng.bits64().to_bytes(8, "big")))
            return
        if farewell.documents not in (b"", self.shared.hash_of(BY_OPERATORS, self.me)):
            salt = self.rng.bits64().to_bytes(8, "big")
            self.effects.send(peer, compare_members(self.members.roster, salt, self.shared.hash_of(PLAN)))
            return
        departure.answered[peer] = max(farewell.number, departure.answered.get(peer, 0))
        departure.willing[peer] = farewell.willing
        self._advance()

    def _finish(self, departure: _Departure) -> None:
        self._departure = None
        self._asking.stop()
        self.members.set_standing(Standing.LEFT)
        self.history.fence(LEFT, asked=True)
        self.effects.log("info", LEFT)
        for peer in self.members.others():
            self.effects.send(peer, LeaveNotice(departure.number, self.members.me, ()))
        heirs = {name_of(peer): size for peer, size in sorted(departure.heirs.items())}
        adopted = [LeaseReport.of(as_claimed(lease)) for lease in self._adoption.adopted_from([self.me])]
        self._requests.answer_all(HeirsReport(heirs, adopted or UNSET))

    # ── the others ───────────────────────────────────────────────────────────────────────────────

    def departed(self, leaver: str, depart: LeaveNotice) -> None:
        """Another host leaves: store that, so that it is granted nothing more, and report what it owns."""
        member = depart.member
        if member.peer != leaver or member.standing not in (Standing.LEAVING, Standing.LEFT):
            raise PeerError(f"{leaver} announces its departure as {member.peer}, {member.standing.name.lower()}")
        self.possession.check_segments(depart.gifts)
        if any(claim.owner != self.me or claim.writer != leaver for _, _, claim in depart.gifts):
            raise PeerError(f"{leaver} gave away ranges that it did not write")
        self.members.learn([member], leaver)
        self.possession.join(depart.gifts, leaver)
        if member.standing is not Standing.LEAVING or not self.ranges.cover(depart.gifts):
            return
        if self._rounds.coordinating or self.members.is_fenced_off(leaver) or self._pledges.awaits(leaver):
            return  # the leaver must wait until the removal that involves it has ended
        if self.history.on_hold and not self.history.fenced:
            return  # this host may be willing in a moment, and the leaver does not ask again after a refusal
        seen = [segment for segment in self.possession.ring.segments() if segment.claim.owner == leaver]
        is_willing = not self.history.on_hold and self.members.me.standing is Standing.MEMBER
        members = tuple(peer for peer in self.members.others() if peer != leaver)
        hashes = self.register.whole, self.shared.hash_of(BY_OPERATORS, leaver)
        self.effects.send(
            leaver, LeaveConfirmed(depart.number, tuple(seen[:SEGMENTS_MAX]), is_willing, members, *hashes)
        )


def _check_no_blocks(staying: Iterable[Lease], host: str) -> None:
    """Raise an error for a block that must outlive a host that is to leave. No lasting lease may be a block (S33)."""
    if blocks := [lease for lease in staying if lease.class_ == BLOCK]:
        named = ", ".join(map(with_address, blocks[:LEASES_NAMED]))
        raise RequestError(
            f"{count_text(len(blocks), 'block', 'blocks')} may be in use elsewhere, and cannot go to an heir: {named}."
            " If nothing uses a block, run `ringipam release ID ADDRESS`. To keep it, switch this host off, and run"
            f" `ringipam remove-peer {host} --off` on another host",
            leases=for_details(blocks),
        )


def check_no_holders(held: Iterable[Lease], host: str) -> None:
    """Raise an error if something may need one of the leases of a host that is to leave."""
    leases = [lease for lease in held if _is_used(lease)]
    if not leases:
        return
    named = ", ".join(f"{holder_text(lease)} ({lease.address})" for lease in leases[:LEASES_NAMED])
    more = f" and {len(leases) - LEASES_NAMED} more" if len(leases) > LEASES_NAMED else ""
    if any(map(pod_of, leases)):
        raise RequestError(
            f"{count_text(len(leases), 'lease is', 'leases are')} held here: {named}{more}; {PODS.format(host)}",
            leases=for_details(leases),
        )
    spare = next((f". For a spare address, {step}" for step in map(instead_of_release, leases) if step), "")
    has_networks = any(lease.via and lease.class_ == BLOCK for lease in leases)
    networks = ". First remove Docker's networks: each keeps an address of its block" if has_networks else ""
    claims = next((CLAIMED.format(lease.id) for lease in leases if lease.class_ == STATIC and not lease.via), "")
    raise RequestError(
        f"{count_text(len(leases), 'lease is', 'leases are')} held here: {named}{more}{networks}{claims}."
        f" Stop each holder, and run `ringipam release ID`{spare}. If the holders are gone already, use {DROP}",
        leases=for_details(leases),
    )


def _is_used(lease: Lease) -> bool:
    """Whether something may need a lease. Without containers, no gateway is used."""
    if spare_pool(lease.id) and lease.state:
        return lease.state == ACTIVE
    return not (is_gateway_id(lease.id) or is_tunnel_address(lease))
