"""Shared tokens, and the documents `token/ID` that describe them.

A token is `ringipam_ID_SECRET`. The id is public. Hosts store only the SHA-256 of the secret, which is too long to
guess. A document is written once. Revoking deletes it with the next version, which wins in every order.

Deleting a tenant revokes its tokens. But a host that is cut off may have made one that the deleting host does not know.
So the deletion also raises the tenant's *generation*, which ends the tokens of earlier generations. Once all members
have deleted those tokens, the generation is deleted too.
"""

import re
from hashlib import sha256
from typing import Annotated, Literal

from msgspec import Meta, Struct

Role = Literal["read", "allocate", "admin"]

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
