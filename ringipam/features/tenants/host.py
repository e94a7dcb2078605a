"""Draws the secrets of new tokens, and connects shared tokens and the audit log to the API."""

__lazy_modules__ = ["ringipam.features.tenants.audit", "ringipam.features.tenants.directory"]

import secrets
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

from msgspec.structs import asdict

from ringipam.api.cluster import Prime
from ringipam.errors import NotReadyError, RequestError
from ringipam.features.tenants.audit import Audit
from ringipam.features.tenants.directory import SHARED_TOKEN, Directory
from ringipam.features.tenants.requests import AddToken, AuditReport, NewTokenReport, ShowAudit, StoreToken
from ringipam.features.tenants.tokens import ID_BYTES, SECRET_BYTES, digest, token_text
from ringipam.host import Host
from ringipam.host.upkeep import answer_to, running
from ringipam.model.times import timestamp_text
from ringipam.node.node import Node
from ringipam.server.callers import Caller, Hooks

PRIME_MS = 5_000
CANNOT_CHECK = (
    "this host may not know the latest tokens, so it accepts no shared one now: try again, or ask another host"
)


@asynccontextmanager
async def open_host(host: Host) -> AsyncIterator[None]:
    config, hooks = host.config, host.api_hooks
    host.views[AddToken] = partial(_add_token, host.node)
    host.views[ShowAudit] = _no_audit
    if config.http_shared_tokens:
        _admit_shared_tokens(host.node, hooks)
    if not (config.audit or config.http_shared_tokens):
        yield
        return
    audit = Audit(config.data_dir)
    hooks.record, hooks.count_unauthorized = audit.record, audit.count_unauthorized
    host.views[ShowAudit] = audit.show
    host.warn_by(audit.files.warnings)
    try:
        async with running(audit.files.keep_flushed):
            yield
    finally:
        audit.files.flush()


def _admit_shared_tokens(node: Node, hooks: Hooks) -> None:
    directory = Directory()

    def find_caller(token: bytes) -> Caller | None:
        if (parts := SHARED_TOKEN.fullmatch(token.decode("latin-1"))) is None:
            return None
        if node.may_hold(directory.is_outdated):  # also while the disk fails, as the host hears nobody then
            raise NotReadyError(CANNOT_CHECK)
        return directory.find(parts[1], parts[2], time.time())

    def why_invalid(token: bytes) -> str:
        """Only somebody with the right secret learns that a token has expired."""
        parts = SHARED_TOKEN.fullmatch(token.decode("latin-1"))
        known = directory.token(parts[1], parts[2]) if parts else None
        if known is None or known.expires is None:
            return ""
        return f"the token {known.name} expired at {timestamp_text(known.expires)}"

    hooks.find_caller = find_caller
    hooks.why_invalid = why_invalid


async def _add_token(node: Node, wanted: AddToken) -> NewTokenReport:
    if wanted.tenant is None:  # a plan with a tenant has a ring already
        await node.ask(Prime(PRIME_MS))
    token_id = secrets.token_hex(ID_BYTES)
    secret = secrets.token_bytes(SECRET_BYTES)
    stored = await answer_to(node, StoreToken(wanted, token_id, digest(secret)))
    return NewTokenReport(**asdict(stored), token=token_text(token_id, secret))


async def _no_audit(verb: ShowAudit) -> AuditReport:
    raise RequestError("this daemon keeps no audit log: launch it with --audit")
