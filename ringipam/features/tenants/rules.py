"""Stores and revokes tokens for operators, and checks the tenants of a new plan."""

from collections.abc import Mapping
from functools import partial
from typing import override

from msgspec import json

from ringipam.api.request import Verb
from ringipam.core.documents.kinds import TENANTS, TOKENS
from ringipam.core.documents.receipts import Unconfirmed
from ringipam.core.durable import Stored
from ringipam.core.learning import check_has_ring, check_is_known
from ringipam.core.part import Part, Verbs
from ringipam.core.peer import Peer
from ringipam.core.waiting import Waiting
from ringipam.errors import FencedError, NotFoundError, NotReadyError, RequestError
from ringipam.features.tenants.catching_up import CatchingUp, may_miss_revocations
from ringipam.features.tenants.documents import GENERATION, STORED_TOKENS, generation_of, read_token, tenants_in
from ringipam.features.tenants.emptied import EmptiedPools
from ringipam.features.tenants.requests import (
    AddToken,
    RevokedReport,
    RevokeToken,
    SharedTokenReport,
    SharedTokensReport,
    ShowAudit,
    ShowTokens,
    StoreToken,
)
from ringipam.features.tenants.tables import tenants_of, withheld
from ringipam.features.tenants.tokens import Token
from ringipam.model.apart import TENANT
from ringipam.model.names import names_text
from ringipam.model.plan import Plan
from ringipam.model.text import probably_meant
from ringipam.model.times import timestamp_text

TOKENS_MAX = 10_000
EVER_MAX = 50_000
"""With the revoked tokens, until they are forgotten. The rest of `MACHINES_MAX` is for the other kinds in `MANY`."""


def add_parts(peer: Peer, stored: Stored) -> None:
    Tokens(peer)
    CatchingUp(peer)
    Tenants(peer)
    EmptiedPools(peer)


class Tokens(Part):
    def __init__(self, peer: Peer) -> None:
        super().__init__(peer.state)
        self._peer = peer
        self._revoking: Waiting[None] = Waiting(peer.state)
        self._showing: Waiting[None] = Waiting(peer.state)
        self._stored = self.shared.of(STORED_TOKENS)
        self._tenants = self.shared.of(TENANTS)
        peer.planner.consequences.append(self._end_with_tenants)
        peer.forgetting.on_agreed.append(self._end_generations)

    @override
    def verbs(self) -> Verbs:
        return {
            StoreToken: self._store,
            ShowTokens: self._show,
            RevokeToken: self._revoke,
            AddToken: _only_daemons,
            ShowAudit: _only_daemons,
        }

    def _end_with_tenants(self, changed: Mapping[str, str]) -> dict[str, str]:
        """Return the documents that end the tokens of deleted tenants.

        Release 0.6 has left such tokens on disk. So they also end when the name of a deleted tenant is used again.
        """
        planned = {TENANTS.subject(name): text for name, text in changed.items()}
        tenants = {tenant for tenant, text in planned.items() if tenant and not (text and tenant in self._tenants)}
        if not tenants:
            return {}
        theirs = {key: token.tenant for key, token in self._stored.items() if token.tenant and token.tenant in tenants}
        revoked = {key: tenant for key, tenant in theirs.items() if not self._may_precede(key, tenant)}
        ended = set(filter(self._tenants.versions, tenants)).union(revoked.values())
        generations = {GENERATION + tenant: str(self._next_generation(tenant)) for tenant in sorted(ended)}
        return {TOKENS.name(subject): text for subject, text in (dict.fromkeys(revoked, "") | generations).items()}

    def _may_precede(self, token_id: str, tenant: str) -> bool:
        """Whether a token may have arrived before its tenant. Up to the floor, the tenant is a forgotten one."""
        is_recent = self._stored.versions(token_id)[0].number > self.shared.floor.number
        return is_recent and not self._tenants.versions(tenant)

    def _next_generation(self, tenant: str) -> int:
        """No generation exceeds the number of its document. So the promised floor covers the forgotten generations."""
        return max(generation_of(self._stored, tenant), self.shared.floor.promised) + 1

    def _end_generations(self, floor_before: int) -> None:
        """Delete the tokens that have ended with their tenants, and the generations that end no token any more.

        Every member knew a generation up to `floor_before` when it promised the new floor. So the new floor covers all
        tokens of earlier generations, and no member has one that this host lacks.
        """
        ended = {key: token.tenant for key, token in self._stored.items() if read_token(self._stored, key) is None}
        needed = {*ended.values(), *self._tenants}
        unneeded = [
            subject
            for subject in self._stored
            if subject.startswith(GENERATION)
            and subject.removeprefix(GENERATION) not in needed
            and self._stored.versions(subject)[0].number <= floor_before
        ]
        self._stored.update(dict.fromkeys((*ended, *unneeded), ""))

    def _check_may_change(self) -> None:
        if self.history.fenced:
            raise FencedError(f"this host cannot change tokens, so ask another one: {self.history.fenced}")
        if self.members.gone(self.me):
            raise NotReadyError("this host is no longer a member: change tokens on another one")

    def _store(self, request: int, verb: StoreToken) -> None:
        wanted = verb.wanted
        self._check_may_change()
        check_has_ring(self)
        check_is_known(self)
        if wanted.tenant is not None and wanted.tenant not in self._tenants:
            known = tenants_in(self.shared)
            advice = probably_meant(wanted.tenant, known) if known else "add it to the plan with `ringipam apply`"
            raise NotFoundError(f"there is no tenant {wanted.tenant!r}: {advice}")
        self._check_room()
        if self._stored.versions(verb.id):
            raise NotReadyError("the id that was drawn is taken: try again")
        now_s = int(self.effects.date().timestamp())
        expires = None if wanted.expires_in is None else now_s + round(wanted.expires_in)
        generation = generation_of(self._stored, wanted.tenant)
        token = Token(wanted.name, wanted.role, verb.sha256, now_s, expires, wanted.tenant, generation)
        self._stored.set(verb.id, json.encode(token).decode())
        self.effects.reply(request, self._report(verb.id, token))

    def _check_room(self) -> None:
        if len(self.shared.documents) >= TOKENS_MAX:
            if len(self._stored) + self.shared.deleted(TOKENS.prefix) >= EVER_MAX:
                raise RequestError(
                    f"there are {EVER_MAX:,} tokens with the revoked ones, which is the limit. Revoked tokens are"
                    " forgotten once every member answers: see `ringipam peers`"
                )
            if sum(not subject.startswith(GENERATION) for subject in self._stored) >= TOKENS_MAX:
                raise RequestError(
                    f"there are {TOKENS_MAX:,} tokens, which is the limit: revoke expired or unused ones"
                )

    def _show(self, request: int, verb: ShowTokens) -> None:
        if verb.confirmed:
            self._showing.add(request, None)
            self._peer.receipts.collect(TOKENS, (), partial(self._compared, request))
        else:
            self.effects.reply(request, self._tokens())

    def _compared(self, request: int, unconfirmed: Unconfirmed) -> None:
        if hosts := sorted({*unconfirmed.silent, *unconfirmed.different}):
            text = f"{names_text(hosts)} may know other tokens than this host: see `ringipam peers`, and try again"
            self._showing.answer(request, NotReadyError(text, hosts=hosts))
        else:
            self._showing.answer(request, self._tokens())

    def _tokens(self) -> SharedTokensReport:
        rows = [self._report(key, token) for key in self._stored if (token := read_token(self._stored, key))]
        rows.sort(key=lambda row: (row.tenant or "", row.name, row.created, row.id))
        return SharedTokensReport(rows)

    def _report(self, token_id: str, token: Token) -> SharedTokenReport:
        created = timestamp_text(token.created)
        expires = None if token.expires is None else timestamp_text(token.expires)
        has_expired = token.has_expired(self.effects.date().timestamp())
        return SharedTokenReport(token_id, token.name, token.role, token.tenant, created, expires, has_expired)

    def _revoke(self, request: int, verb: RevokeToken) -> None:
        self._check_may_change()
        if not self._stored.versions(verb.id):
            if may_miss_revocations(self._peer):
                raise NotReadyError(f"this host has not heard from the others yet, and knows no token {verb.id}")
            raise NotFoundError(f"this host knows no token {verb.id}: see `ringipam token list`")
        self._stored.update({verb.id: ""})
        self._revoking.add(request, None)
        self._peer.receipts.collect(TOKENS, [TOKENS.name(verb.id)], partial(self._confirmed, request, verb.id))

    def _confirmed(self, request: int, token_id: str, unconfirmed: Unconfirmed) -> None:
        if unconfirmed.hosts:
            text = f"the token {token_id} is revoked, but may still work on some hosts: {unconfirmed.reason()}"
            self._revoking.answer(request, NotReadyError(text, hosts=list(unconfirmed.hosts)))
        else:
            self._revoking.answer(request, RevokedReport(token_id))


class Tenants(Part):
    def __init__(self, peer: Peer) -> None:
        super().__init__(peer.state)
        self._warned_for: object = None
        self._warnings: list[str] = []
        peer.planner.table_checks.append(self._check_plan)

    def _check_plan(self, plan: Plan) -> None:
        for tenant, pool, reason in withheld(tenants_of(plan), plan.pool, self.ranges.all):
            raise RequestError(f"tenant {tenant}: the pool {pool} {reason}", keys=[TENANT, tenant])

    @override
    def warnings(self) -> list[str]:
        if self._warned_for is not self.planned.plan:
            self._warned_for = self.planned.plan
            tenants = tenants_in(self.shared)
            self._warnings = [
                f"the tenant {tenant} cannot use the pool {pool}, which {reason}: correct that with `ringipam apply`"
                for tenant, pool, reason in withheld(tenants, self.planned.plan.pool, self.ranges.all)
            ]
        return self._warnings


def _only_daemons(request: int, verb: Verb) -> None:
    raise RequestError(f"only a daemon answers {verb.operation.name}: use a Client")
