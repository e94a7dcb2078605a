"""Stands in front of the node, and lets the ADD of a pod ask for its kept addresses."""

import re
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any

import trio

from ringipam.api.leases import AllLeased, Allocate, AllocateAll
from ringipam.api.request import Answer, Verb
from ringipam.core.documents.kinds import KEEP_TABLES
from ringipam.core.peer import Peer
from ringipam.errors import InUseError, NoSpaceError, NotReadyError, RequestTimeoutError, RingIpamError
from ringipam.features.pods.choices import is_by_ring
from ringipam.features.pods.requests import ChooseKept, Chosen, NoteKept
from ringipam.host import Host
from ringipam.host.upkeep import answer_to
from ringipam.model.address import address_text
from ringipam.model.attachment import POD
from ringipam.server.routes import Asker

NOTE_S = 10.0
RESTS = "addresses have rested", "had another user"
"""The allocator says this of an address that was taken over."""
SANDBOX_ID = re.compile("[0-9a-f]{64}")


@asynccontextmanager
async def open_host(host: Host) -> AsyncIterator[None]:
    host.asker = KeepingAsker(host.asker, partial(host.node.may_hold, MayKeep()))
    yield


class MayKeep:
    """Says whether the plan may have a table `keep`. Without one, an ADD needs no further request."""

    def __init__(self) -> None:
        self._plan: object = None
        self._has_table = False

    def __call__(self, peer: Peer) -> bool:
        if self._plan is not peer.planned.plan:
            self._plan = peer.planned.plan
            self._has_table = bool(peer.shared.of(KEEP_TABLES))
        return self._has_table or not peer.state.knows_documents()


class KeepingAsker:
    def __init__(self, asker: Asker, may_keep: Callable[[], bool]) -> None:
        self._asker = asker
        self._may_keep = may_keep

    def ask(self, verb: Verb) -> Coroutine[Any, Any, Answer]:
        """This is no coroutine itself, so that all other requests cost only a call."""
        if type(verb) is AllocateAll and self._may_keep() and _is_of_pod(verb):
            return self._add(verb)
        return self._asker.ask(verb)

    async def _add(self, verb: AllocateAll) -> AllLeased:
        chosen = await answer_to(self._asker, ChooseKept(verb))
        try:
            answer = await answer_to(self._asker, chosen.verb)
        except InUseError as error:
            raise InUseError(_explained(error, chosen), **error.details) from None
        except (NoSpaceError, RequestTimeoutError) as error:
            if not chosen.claimed:
                raise
            # CNI would go on to the next pool, or its STATUS would report that no pod of this host can get an address.
            raise NotReadyError(_explained(error, chosen), **error.details) from None
        if chosen.service and (new := tuple(leased.lease for leased in answer.leased if leased.new)):
            # The caller must learn of its leases, if only to release them. A missing document is restored later.
            with trio.move_on_after(NOTE_S, shield=True), suppress(RingIpamError):
                await self._asker.ask(NoteKept(new))
        return answer


def _is_of_pod(verb: AllocateAll) -> bool:
    return any(
        isinstance(request, Allocate) and POD in request.labels and is_by_ring(request) for request in verb.requests
    )


def _explained(error: RingIpamError, chosen: Chosen) -> str:
    if not chosen.claimed:
        return error.message
    kept = " and ".join(map(address_text, chosen.claimed))
    name = chosen.service
    reason = error.message
    holder = error.details.get("holder")
    if isinstance(holder, dict) and SANDBOX_ID.fullmatch(str(holder["id"])):  # another host tells only the id
        reason = reason.replace(holder["id"], f"the container {holder['id'][:12]}")
    if any(words in reason for words in RESTS):
        return f"{name} waits for its kept {kept}, which rests for 30 s after the removal of a host: try again"
    if isinstance(error, NoSpaceError):
        reason = f"this host finds no room for its gateway, or for another address of the pod: {reason}"
    elif isinstance(holder, dict) and chosen.advice:  # CNI cuts a long message, and would cut a further command
        return f"{name} waits for its kept {kept}: {reason}. {chosen.advice}"
    elif isinstance(holder, dict) and SANDBOX_ID.fullmatch(str(holder["id"])):
        reason += f". If that is gone, run `ringipam release {holder['id']}` on {holder['host']}"
    return f"{name} waits for its kept {kept}: {reason}. `ringipam kept forget {name}` gives it another address"
