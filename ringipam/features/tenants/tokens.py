"""Shared tokens, and the documents `token/ID` that describe them.

A token is `ringipam_ID_SECRET`. The id is public. Hosts store only the SHA-256 of the secret, which is too long to
guess. A document is written once. Revoking deletes it with the next version, which wins in every order.

Deleting a tenant revokes its tokens. But a host that is cut off may have made one that the deleting host does not know.
So the deletion also raises the tenant's *generation*, which ends the tokens of earlier generations. Once all members
have deleted those tokens, the generation is deleted too.
"""

import re
from collections.abc import Mapping
from hashlib import sha256
from typing import Annotated, Literal

from msgspec import DecodeError, Meta, Struct, json

from ringipam.model.plan import TOKEN

Role = Literal["read", "allocate", "admin"]

GENERATION = f"{TOKEN}generation/"
"""Before a tenant's name. As a kind of `TOKEN`, a host that was off catches up with it before it accepts a token."""
ID_BYTES, SECRET_BYTES = 6, 32
ID = f"[0-9a-f]{{{2 * ID_BYTES}}}"
FORM = f"ringipam_({ID})_([0-9a-f]{{{2 * SECRET_BYTES}}})"

Name = Annotated[str, Meta(pattern=r"^[A-Za-z0-9_.-]{1,63}\Z")]
Seconds = Annotated[int, Meta(ge=0, le=1 << 37)]
"""Since 1970, up to a date that can still be shown."""


class Token(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The content of a document. An unknown field may be a restriction of a later release, so it voids the token."""

    name: Name
    role: Role
    sha256: Annotated[str, Meta(pattern=r"^[0-9a-f]{64}\Z")]
    created: Seconds
    expires: Seconds | None = None
    tenant: Name | None = None
    generation: int = 0

    def has_expired(self, now_s: float) -> bool:
        return self.expires is not None and now_s >= self.expires


def token_text(token_id: str, secret: bytes) -> str:
    """Return what a client shows."""
    return f"ringipam_{token_id}_{secret.hex()}"


def digest(secret: bytes) -> str:
    return sha256(secret).hexdigest()


def without_secrets(text: str) -> str:
    """Return a text in which each token is cut off after its id."""
    return re.sub(f"(ringipam_{ID}_)[0-9a-f]+", r"\1", text) if "ringipam_" in text else text


def generation_of(contents: Mapping[str, str], tenant: str | None) -> int:
    text = contents.get(GENERATION + tenant, "") if tenant else ""
    return int(text) if text.isdecimal() else 0


def read_token(contents: Mapping[str, str], name: str) -> Token | None:
    """Return the token of a document; None if it has ended for good, or if this release does not understand it."""
    token = stored_token(contents, name)
    return token if token is not None and token.generation >= generation_of(contents, token.tenant) else None


def stored_token(contents: Mapping[str, str], name: str) -> Token | None:
    """Like `read_token`, but also return a token that has ended with its tenant."""
    try:
        return json.decode(contents.get(name, ""), type=Token)
    except DecodeError:
        return None
