"""The program `ringipam`, which `python -m ringipam` runs too."""

__lazy_modules__ = ["ringipam"]

import gc
import sys

from ringipam import cli
from ringipam.terminal import INTERRUPTED

OBJECTS_PER_COLLECTION = 100_000
"""A short command makes fewer objects, nearly all by imports. A long command still frees its garbage."""


def main() -> int:
    """Run the command line as a process of its own, without needless garbage collections."""
    if sys.argv[1:2] != ["launch"]:  # the daemon needs short collections, as requests wait for them
        gc.set_threshold(OBJECTS_PER_COLLECTION)
    try:
        status = cli.main()
    except KeyboardInterrupt:  # while the commands are being imported
        return INTERRUPTED
    gc.freeze()  # Python collects once more at its exit
    return status


if __name__ == "__main__":
    sys.exit(main())
