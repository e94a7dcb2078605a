"""All errors that ringipam raises on purpose. The class tells whose fault it is."""

from collections.abc import Mapping


class RingIpamError(Exception):
    """The base class of all errors. The message is one line that says what to do.

    `code` is the machine-readable code of `docs/http.md`. `details` are further fields of the JSON error.
    """

    code = "internal"

    def __init__(self, message: str, **details: object) -> None:
        super().__init__(message)
        self.message = message
        self.details: Mapping[str, object] = details


class RequestError(RingIpamError):
    """The request is invalid or cannot be fulfilled. Nothing was changed."""

    code = "bad_request"


class ArgumentTypeError(RequestError, TypeError):
    """A method of the library, or `Config`, was given an argument of a wrong type."""


class NoSpaceError(RequestError):
    """The subnet has no free address. `details["holders"]` says who owns how much of it."""

    code = "no_space"


class InUseError(RequestError):
    """The address is in use. `details["holder"]` has the id that holds it and its host."""

    code = "in_use"


class NotFoundError(RequestError):
    """The lease, id or peer does not exist."""

    code = "not_found"


class OutOfRangeError(RequestError):
    """The address or subnet lies outside the cluster's ranges."""

    code = "out_of_range"


class RequestTimeoutError(RequestError):
    """There was no answer in time. No lease was created, and none will be."""

    code = "timeout"


class UnauthorizedError(RingIpamError):
    """The daemon needs a token, and the caller's is missing, wrong, expired or revoked. Nothing was changed."""

    code = "unauthorized"


class ForbiddenError(RingIpamError):
    """The caller's token does not permit the request. Nothing was changed."""

    code = "forbidden"


class NotReadyError(RingIpamError):
    """The node has no ring yet, or is shutting down. Try again later."""

    code = "not_ready"


class FencedError(RingIpamError):
    """The node has fenced itself off and issues nothing. Its `status` gives the reason."""

    code = "fenced"


class StoreError(RingIpamError):
    """The data directory cannot be used, or a commit failed."""

    code = "disk"


class PeerError(RingIpamError):
    """A peer sent a message that no correct peer sends. Its connection is closed, and nothing was changed."""

    code = "peer"


class DaemonUnreachableError(RingIpamError):
    """No daemon answers at the socket."""

    code = "unreachable"


def error_from_code(code: str, message: str, details: Mapping[str, object] | None = None) -> RingIpamError:
    """Return the error for a daemon's JSON error. For an unknown code it is a RingIpamError."""
    kind = next((kind for kind in _kinds(RingIpamError) if kind.code == code), RingIpamError)
    return kind(message, **(details or {}))


def _kinds(root: type[RingIpamError]) -> list[type[RingIpamError]]:
    return [root, *(kind for child in root.__subclasses__() for kind in _kinds(child))]


def first_error(error: BaseException) -> BaseException:
    """Return the first error of a group, such as trio raises for its tasks, or else the error itself."""
    return first_error(error.exceptions[0]) if isinstance(error, BaseExceptionGroup) else error
