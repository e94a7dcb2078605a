"""The daemon, with a disk that hangs while the file `hang` is beside its data directory.

It also lists the shared documents that it has stored in the file `stored`.
"""

import sys
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from ringipam import daemon
from ringipam.cli import main
from ringipam.core.durable import Change, PutDocument

HANG_S_MAX = 300


def with_hanging_disk(directory: Path) -> None:
    class HangingStore(daemon.ENVIRONMENT.store_type):
        def commit(self, changes: Sequence[Change]) -> None:
            end_s = time.monotonic() + HANG_S_MAX
            while (directory / "hang").exists() and time.monotonic() < end_s:
                time.sleep(0.05)
            super().commit(changes)
            with (directory / "stored").open("a") as stored:
                stored.writelines(f"{change.name}\n" for change in changes if isinstance(change, PutDocument))

    daemon.ENVIRONMENT = replace(daemon.ENVIRONMENT, store_type=HangingStore)


if __name__ == "__main__":
    with_hanging_disk(Path(sys.argv[sys.argv.index("--data-dir") + 1]).parent)
    sys.exit(main())
