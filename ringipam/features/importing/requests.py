"""The requests that make or undo a batch of an import. Each is a number of ordinary requests, which share commits."""

__lazy_modules__ = ["trio"]

import os
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import groupby
from typing import Annotated, Any, Literal, override

import trio
from msgspec import Struct, ValidationError, convert, field

from ringipam.api.fields import Timeout, own_labels
from ringipam.api.leases import AllocateBlock, ClaimAddress, Release
from ringipam.api.request import OPERATIONS, Ask, Outer, Request, Verb, served
from ringipam.errors import NotFoundError, RequestError, RingIpamError, error_from_code
from ringipam.features.importing.ground import Gather, Keep, ObstaclesReport, ShowObstacles
from ringipam.model.address import Range, enclosing, parse_address, parse_interface
from ringipam.model.attachment import BOOT, NETNS, NETNS_ID, NETWORK, SEEN_FROM
from ringipam.model.lease import BLOCK, GATEWAY, VIA, check_former_holder, check_id, check_new_holder
from ringipam.node.boot_id import BOOT_ID, boot_id

BATCH_MAX = 1_000
AT_ONCE = 100
"""Requests that share a commit."""
AT_ONCE_WITH_OTHERS = 25
"""With many requests, another host that is busy takes longer to confirm lasting leases than their owner waits until it
asks again, and the repetitions slow it down further."""
GATHERED_BITS = 8
"""Addresses that differ only in so many of their last bits are fetched from their owner together."""


class Claim(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True, gc=False):
    id: str
    address: str
    """`ADDRESS/LEN`."""
    class_: Literal["static", "container", "block"] = field(default="static", name="class")
    labels: dict[str, str] = {}


class NewMachine(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True, gc=False):
    machine: str
    mac: str
    description: str = ""


class MadeLease(Struct, frozen=True, forbid_unknown_fields=True, gc=False):
    id: str
    lease: str


class KeptLease(Struct, frozen=True, forbid_unknown_fields=True, gc=False):
    address: str
    lease: str


def _batch(kind: Any, items: object) -> list[Any]:
    try:
        batch: list[Any] = convert(items, list[kind])
    except ValidationError as error:
        raise RequestError(str(error)) from None
    if len(batch) > BATCH_MAX:
        raise RequestError(f"a list has at most {BATCH_MAX} items, not {len(batch)}")
    return batch


def _listed(kind: Any, about: str) -> Outer:
    return Outer(about, partial(_batch, kind), list[kind], default=[])


@served("POST /v1/import", "import_batch", "admin")
class ImportBatch(Request[None], frozen=True):
    """Add up to 1,000 machines, then claim up to 1,000 addresses. It may be repeated.

    After an error, some of them may have been made. The error's `index` is that of the claim or the machine.
    """

    machines: Annotated[Sequence[NewMachine], _listed(NewMachine, "As for `PUT /v1/machines/{machine}`.")]
    claims: Annotated[Sequence[Claim], _listed(Claim, "Each with `id`, and `address` as ADDRESS/LEN.")]
    timeout_ms: Timeout

    @override
    async def send(self, ask: Ask) -> None:
        machines = [
            _of_machines("add_machine", machine=new.machine, mac=new.mac, description=new.description or None)
            for new in self.machines
        ]
        claims = [_request_for(claim, self.timeout_ms) for claim in self.claims]
        known = await ask(ShowObstacles())
        assert isinstance(known, ObstaclesReport)
        await _ask_all(ask, machines, AT_ONCE)
        if spans := _spans(claim.address for claim in claims if isinstance(claim, ClaimAddress)):
            await ask(Gather(spans))
        await _ask_all(ask, claims, AT_ONCE_WITH_OTHERS if known.has_others else AT_ONCE)


@served("POST /v1/import/keep", "keep_batch", "admin")
class KeepBatch(Request[None], frozen=True):
    """Confirm up to 1,000 leases of users, machines and devices again, so that no earlier release ends them.

    Other leases are skipped.
    """

    leases: Annotated[Sequence[KeptLease], _listed(KeptLease, "Each with `address` and `lease`.")]
    timeout_ms: Timeout

    @override
    async def send(self, ask: Ask) -> None:
        await _ask_all(ask, [Keep(parse_address(kept.address), kept.lease, self.timeout_ms) for kept in self.leases])


@served("POST /v1/import/undo", "undo_batch", "admin")
class UndoBatch(Request[None], frozen=True):
    """Release up to 1,000 leases by their numbers, then remove up to 1,000 machines. What is gone is no error."""

    leases: Annotated[Sequence[MadeLease], _listed(MadeLease, "Each with `id` and `lease`.")]
    machines: Annotated[Sequence[str], _listed(str, "Their names.")]

    @override
    async def send(self, ask: Ask) -> None:
        async def unless_gone(verb: Verb) -> None:
            with suppress(NotFoundError):
                await ask(verb)

        releases = [Release(check_former_holder(made.id), lease=made.lease) for made in self.leases]
        removals = [_of_machines("remove_machine", machine=name) for name in self.machines]
        await _ask_all(unless_gone, releases)
        await _ask_all(unless_gone, removals)


def _of_machines(method: str, **arguments: object) -> Verb:
    """Return the request that a method of the library sends."""
    for operation in OPERATIONS:
        if operation.name == method:
            return operation.parse(arguments)
    raise RequestError("this node runs without the feature for machines")


def _request_for(claim: Claim, timeout_ms: int) -> ClaimAddress | AllocateBlock:
    holder = check_id(claim.id) if claim.id.startswith(GATEWAY) else check_new_holder(claim.id)
    address, prefix_len = parse_interface(claim.address)
    labels = own_labels(claim.labels)
    if claim.class_ == BLOCK:
        return AllocateBlock(holder, prefix_len, enclosing(address, prefix_len), timeout_ms, labels)
    if BOOT in labels or NETNS in labels:
        labels = _as_seen_here(labels)
    same = (VIA,) if NETWORK in labels else ()  # as with a repeated ADD, an existing lease gets these labels
    return ClaimAddress(holder, address, prefix_len, timeout_ms, labels=labels, class_=claim.class_, same=same)


def _as_seen_here(labels: Mapping[str, str]) -> dict[str, str]:
    """Return the labels of a container without those by which the daemon would take it for gone.

    If they name an earlier boot, it may have started again since they were exported, in any namespace.
    """
    if _is_visible(labels.get(NETNS, ""), labels.get(NETNS_ID, "")):
        return dict(labels)
    boot = boot_id(BOOT_ID)
    if boot and labels.get(BOOT, boot) != boot:
        return {key: text for key, text in labels.items() if key not in (NETNS, NETNS_ID, SEEN_FROM)} | {BOOT: boot}
    return {key: text for key, text in labels.items() if key != SEEN_FROM or NETNS not in labels}


def _is_visible(path: str, namespace: str) -> bool:
    if not os.path.normpath(path).startswith(("/proc/", "/run/", "/var/run/")):  # elsewhere, `stat` may block
        return False
    try:
        status = os.stat(path)
    except OSError:
        return False
    return f"{status.st_dev}:{status.st_ino}" == namespace


def _spans(addresses: Iterable[int]) -> tuple[Range, ...]:
    """Return the ranges from the first to the last of neighbouring addresses."""
    near = (list(same) for _, same in groupby(sorted(addresses), lambda address: address >> GATHERED_BITS))
    return tuple(Range(same[0], same[-1] + 1) for same in near if len(same) > 1)


async def _ask_all(ask: Ask, verbs: Sequence[Verb], at_once: int = AT_ONCE_WITH_OTHERS) -> None:
    """Send requests side by side. After an error no further one begins, and it is raised when all have ended."""
    left = enumerate(verbs)
    errors: list[RingIpamError] = []

    async def work() -> None:
        while not errors and (numbered := next(left, None)):
            index, verb = numbered
            try:
                await ask(verb)
            except RingIpamError as error:
                errors.append(error_from_code(error.code, error.message, {**error.details, "index": index}))

    async with trio.open_nursery() as nursery:
        for _ in verbs[:at_once]:
            nursery.start_soon(work)
    if errors:
        raise errors[0]
