"""Finds the caller that a shared token stands for.

It reads the peer's memory, as a request to the node would cost a quarter of an allocation. The memory may be ahead of
the disk. That is harmless: nobody has a secret before its token is stored, and a revocation only counts sooner.
"""

import re
from hmac import compare_digest

from ringipam.core.documents.shared import View
from ringipam.core.peer import Peer
from ringipam.features.tenants.catching_up import may_miss_revocations
from ringipam.features.tenants.confinement import Confinement
from ringipam.features.tenants.documents import STORED_TOKENS, read_token, tenants_in
from ringipam.features.tenants.tables import pools_of_tenants
from ringipam.features.tenants.tokens import FORM, Token, digest
from ringipam.server.callers import Caller

SHARED_TOKEN = re.compile(FORM)


class Directory:
    def __init__(self) -> None:
        self._tokens: View[Token] | None = None
        self._plan: object = None
        self._tenants: dict[str, Confinement] = {}

    def is_outdated(self, peer: Peer) -> bool:
        """Read the documents of a peer, and return whether they may lack a revocation. Call it before `find`."""
        self._tokens = peer.shared.of(STORED_TOKENS)
        if self._plan is not peer.planned.plan:
            self._plan = peer.planned.plan
            found = pools_of_tenants(tenants_in(peer.shared), peer.planned.plan.pool, peer.ranges)
            self._tenants = {name: Confinement(name, pools) for name, pools in found.items()}
        return may_miss_revocations(peer)

    def token(self, token_id: str, secret: str) -> Token | None:
        """Return the token with these parts, also if it has expired."""
        token = None if self._tokens is None else read_token(self._tokens, token_id)
        if token is None or not compare_digest(digest(bytes.fromhex(secret)), token.sha256):
            return None
        return token

    def find(self, token_id: str, secret: str, now_s: float) -> Caller | None:
        """Return the caller for the parts of a token; None if it is unknown, wrong, revoked or expired."""
        token = self.token(token_id, secret)
        if token is None or token.has_expired(now_s):
            return None
        if token.tenant is None:
            return Caller(token.role, f"token:{token_id}", token.name)
        scope = self._tenants.get(token.tenant) or Confinement(token.tenant, {})
        return Caller(token.role, f"token:{token_id}", token.name, scope)
