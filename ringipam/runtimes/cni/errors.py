"""The error results of CNI (SPEC, section 5, "Error").

Code that reads a configuration raises RequestError. `cni_error` makes that error 7.
"""

import re
from collections.abc import Iterator
from contextlib import contextmanager

from msgspec.json import encode

from ringipam.errors import RequestError, RingIpamError

INCOMPATIBLE_VERSION = 1
UNKNOWN_CONTAINER = 3
BAD_ENVIRONMENT = 4
IO_FAILURE = 5
UNDECODABLE = 6
BAD_CONFIG = 7
BAD_NETNS = 8
TRY_LATER = 11
UNAVAILABLE = 50
LIMITED_CONNECTIVITY = 51
DIFFERS = 100
ATTACHED = 101
"""Our own numbers, as SPEC leaves those from 100 on to plugins. 100: CHECK found other addresses than those of
prevResult. 101: the container is already running with its address."""
BUG = 999
"""The number that libcni prints for errors without one."""

NUMBERS = {
    "bad_request": BAD_CONFIG,
    "out_of_range": BAD_CONFIG,
    "in_use": TRY_LATER,
    "no_space": TRY_LATER,
    "timeout": TRY_LATER,
    "not_ready": TRY_LATER,
    "fenced": TRY_LATER,
    "disk": IO_FAILURE,
}
"""CNI's numbers for errors of the node. An exhausted subnet is 11, "some transient condition that should clear up"
(SPEC), as a release or a new host makes room. So is an address that another container holds."""

MESSAGE_LENGTH_MAX = 500


class CniError(RingIpamError):
    """An error for the runtime, which reads it on standard output.

    `later` means that a DEL is valid and has to be tried again.
    """

    code = "cni"
    version = ""
    """The cniVersion of the configuration, if it could be read."""

    def __init__(self, number: int, message: str, *, code: str = "bad_request", later: bool = False) -> None:
        super().__init__(message)
        self.number = number
        self.code = code
        self.later = later

    def as_json(self) -> bytes:
        version = {"cniVersion": self.version} if self.version else {}
        return encode({**version, "code": self.number, "msg": one_line(self.message)}) + b"\n"


def one_line(text: str) -> str:
    """Return `text` without line breaks and control characters, for a runtime's log."""
    shown = " ".join("".join(char if char.isprintable() else " " for char in text).split())
    return shown if len(shown) <= MESSAGE_LENGTH_MAX else f"{shown[: MESSAGE_LENGTH_MAX - 1]}…"


def cni_error(error: RingIpamError, version: str, *, later: bool = False) -> CniError:
    """Convert an error for the runtime. `later` is ignored if the request is wrong."""
    if not isinstance(error, CniError):
        number = NUMBERS.get(error.code, BUG)
        error = CniError(number, error.message, code=error.code, later=later and number != BAD_CONFIG)
    if re.fullmatch(r"[0-9.]{1,16}", version):
        error.version = version
    return error


@contextmanager
def about(where: str, number: int = BAD_CONFIG) -> Iterator[None]:
    """Raise a RequestError of the block as the CniError `number`, which says where the wrong value stands."""
    try:
        yield
    except RequestError as error:
        raise CniError(number, f"{where}: {error.message}") from None
