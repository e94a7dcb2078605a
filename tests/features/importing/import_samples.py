"""Sample files and daemons for the tests of `import`."""

from collections.abc import Callable
from pathlib import Path

from process import Daemon

from ringipam import Client

SAMPLES = Path(__file__).parent / "samples"
Launch = Callable[..., tuple[Daemon, Client]]
