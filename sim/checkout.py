"""Tells a checkout from an installation, which has no tests and no earlier releases."""

import sys

from ringipam.errors import RequestError

IN_CHECKOUT = __name__.partition(".")[0] == "sim"
COMMAND = "python -m sim" if IN_CHECKOUT and not sys.argv[0].endswith("ringipam-sim") else "ringipam-sim"


def require_checkout(what: str) -> None:
    """Raise RequestError in an installation."""
    if not IN_CHECKOUT:
        raise RequestError(f"{what} needs a checkout of ringipam's source: run it there with `python -m sim`")
