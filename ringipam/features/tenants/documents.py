"""Reads tenants and tokens from the shared documents. Clients load tokens.py, which therefore imports no core."""

from ringipam.core.documents.kinds import TENANTS, TOKENS, as_json
from ringipam.core.documents.shared import SharedDocuments, View
from ringipam.features.tenants.tables import Tenant
from ringipam.features.tenants.tokens import Token

GENERATION = "generation/"
"""Before a tenant's name. A host that was off catches up with all of `TOKENS` before it accepts a token."""
STORED_TOKENS = TOKENS.read_by(as_json(Token))
"""With the tokens that have ended with their tenants."""


def tenants_in(shared: SharedDocuments) -> dict[str, Tenant]:
    return dict(sorted(shared.of(TENANTS.read_by(as_json(Tenant))).items()))


def generation_of(tokens: View[Token], tenant: str | None) -> int:
    text = tokens.text(GENERATION + tenant) if tenant else ""
    return int(text) if text.isdecimal() else 0


def read_token(tokens: View[Token], token_id: str) -> Token | None:
    """Return a token; None if it has ended for good, or if this release does not understand it."""
    token = tokens.get(token_id)
    return token if token is not None and token.generation >= generation_of(tokens, token.tenant) else None
