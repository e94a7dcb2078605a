"""The requests about tokens and the audit log, and their answers."""

import re
from typing import Annotated, Any

from msgspec import Meta

from ringipam.api.fields import Time
from ringipam.api.request import Outer, Report, Request, about, served
from ringipam.errors import RequestError
from ringipam.features.tenants.tables import OF_TENANTS
from ringipam.features.tenants.tokens import ID, Role, without_secrets
from ringipam.model.names import check_name
from ringipam.model.plan import TABLES
from ringipam.model.text import typed

TABLES.update(OF_TENANTS)

DURATION_S_MAX = 3_650 * 86_400
Duration = Annotated[float, Meta(ge=1, le=DURATION_S_MAX)]


def check_duration(seconds: float) -> float:
    if not 1 <= seconds <= DURATION_S_MAX:
        raise RequestError(f"a time is from 1 second to {DURATION_S_MAX // 86_400:,} days, not {seconds:.12g} seconds")
    return seconds


def _check_id(text: str) -> str:
    token_id = typed(text)
    if not re.fullmatch(ID, token_id):
        shown = without_secrets(token_id)[:40]
        raise RequestError(f"the id of a token has 12 hexadecimal digits, not {shown!r}: see `ringipam token list`")
    return token_id


def _check_cursor(text: str) -> str:
    if not re.fullmatch("([0-9]{1,12}:[0-9]{1,12})?", text):
        raise RequestError(f"after is the `next` of an earlier answer, not {text[:40]!r}")
    return text


class SharedTokenReport(Report):
    id: Annotated[str, about("Public, and part of the token.")]
    name: str
    role: Role
    tenant: str | None
    created: Time
    expires: Time | None
    expired: bool


class NewTokenReport(SharedTokenReport):
    token: Annotated[str, about("What clients send. No host stores it, so it is never shown again.")]


class SharedTokensReport(Report):
    tokens: Annotated[list[SharedTokenReport], about("Sorted by tenant and name.")]


class RevokedReport(Report):
    id: str


@served("POST /v1/tokens", "add_token", "admin", once=True, daemon=True, method=True)
class AddToken(Request[NewTokenReport], frozen=True):
    """Make a token for all daemons with `--http-shared-tokens`. Only this answer has the secret."""

    name: Annotated[str, Outer("What the token is for.", lambda text: check_name("a token's name", typed(text)))]
    role: Annotated[Role, Outer("What it may do. Each role includes those before it.")]
    tenant: Annotated[
        str | None,
        Outer("Confine it to this tenant's pools.", lambda text: check_name("a tenant's name", typed(text)), str),
    ] = None
    expires_in: Annotated[
        float | None,
        Outer("It ends after so many seconds. Default: never.", check_duration, Duration, "expires_in_s", "expires_in"),
    ] = None

    def __post_init__(self) -> None:
        if self.tenant is not None and self.role == "admin":
            raise RequestError("a tenant's token has the role read or allocate, not admin")


class StoreToken(Request[SharedTokenReport], frozen=True):
    """Store a token that the daemon has drawn. The core's random numbers can be predicted, so it draws none."""

    wanted: AddToken
    id: str
    sha256: str


@served("GET /v1/tokens", "tokens", "admin")
class ShowTokens(Request[SharedTokensReport], frozen=True):
    """List the shared tokens, without their secrets."""

    confirmed: Annotated[bool, Outer("Fail with `not_ready` unless all hosts know the same tokens.")] = False

    is_routine = True


@served("DELETE /v1/tokens/{id}", "revoke_token", "admin")
class RevokeToken(Request[RevokedReport], frozen=True):
    """End a token on all hosts.

    Raises NotReadyError if some hosts have not confirmed that, with their names in `details["hosts"]`. The token is
    revoked all the same, but these hosts may accept it until they hear of that. The call can be repeated.
    """

    id: Annotated[str, Outer("The id of the token.", _check_id)]


class AuditLineReport(Report):
    at: Annotated[Time, about("When the request ended.")]
    caller: Annotated[str, about("`token:ID`, `token-file:N`, `read-token-file:N`, or empty without a token.")]
    name: Annotated[str, about("The name of a shared token, or empty.")]
    tenant: str
    origin: Annotated[str, about("The client's IP address, or `uid:N` on the unix socket.")]
    operation: str
    request: Annotated[str, about("The method and the path.")]
    arguments: Annotated[dict[str, Any], about("A body that is large or no JSON object is text under `body`.")]
    status: Annotated[int | None, about("null if the caller went away. The request may have taken effect.")]
    result: Annotated[str, about("`ok`, `cancelled`, or the code of the error.")]
    detail: Annotated[str, about("The addresses or the token that it concerned, or the reason of the error.")]


class AuditReport(Report):
    lines: Annotated[list[AuditLineReport], about("Oldest first, and at most 1,000.")]
    next: Annotated[str, about("Send it as `after` to get the following lines.")]
    more: Annotated[bool, about("Whether further lines may be there already.")]
    unauthorized: Annotated[int, about("How many requests were answered with 401 since the daemon started.")]


@served("GET /v1/audit", "audit", "admin", daemon=True, method=True)
class ShowAudit(Request[AuditReport], frozen=True):
    """Return a page of this daemon's audit log."""

    since: Annotated[
        float | None, Outer("Only lines of the last so many seconds.", check_duration, Duration, "since_s", "since")
    ] = None
    after: Annotated[str, Outer("The `next` of an earlier answer.", _check_cursor)] = ""

    is_routine = True
