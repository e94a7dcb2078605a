"""How much a test tries: a little in `make test`, all of it in `make test-long`."""

import os

IS_LONG = bool(os.environ.get("RINGIPAM_LONG"))


def times(short: int, long: int) -> int:
    return long if IS_LONG else short
