"""Tells a programmer which arguments of `Config` the flags in an error mean.

The checks of a configuration are written once, with the flags of `ringipam launch`.
"""

import re
from collections.abc import Collection, Iterator
from contextlib import contextmanager

from ringipam.errors import RingIpamError, first_error

IN_CONFIG = " (in Config: "
OTHER_NAMES = {"--reap-after": "reap_after_s", "--tag": "tags"}


@contextmanager
def naming_arguments(known: Collection[str]) -> Iterator[None]:
    """Add the arguments to an error of the block that names their flags: to its message, and as `arguments`."""
    try:
        yield
    except Exception as raised:
        error = first_error(raised)
        if isinstance(error, RingIpamError) and "arguments" not in error.details:
            flags = re.findall(r"(?<![\w-])--[a-z][a-z-]*", error.message)
            meant = (OTHER_NAMES.get(flag, flag[2:].replace("-", "_")) for flag in flags)
            if arguments := [name for name in dict.fromkeys(meant) if name in known]:
                error.message += f"{IN_CONFIG}{', '.join(arguments)})"
                error.args = (error.message,)
                error.details = {**error.details, "arguments": arguments}
        raise


def with_flags_only(error: RingIpamError) -> RingIpamError:
    """Return the error for the user of a command, who has no `Config`."""
    details = {key: value for key, value in error.details.items() if key != "arguments"}
    return type(error)(error.message.partition(IN_CONFIG)[0], **details)
