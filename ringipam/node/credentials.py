"""The credentials that this node uses with other hosts, and warnings about them."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path

from ringipam.errors import RequestError
from ringipam.log import get_logger
from ringipam.model.config import Config
from ringipam.node import tls
from ringipam.node.certificates import Validity
from ringipam.node.environment import InThread
from ringipam.node.file_changes import FileChanges
from ringipam.node.rotation import CHECK_INTERVAL_S, ReloadedFiles
from ringipam.node.watches import Watch

EXPIRY_WARNING = timedelta(days=30)
"""A certificate causes a warning in its last 30 days, or in the last third of its validity if that is shorter."""

logger = get_logger()


class Credentials:
    """The configured credentials. They are reloaded when their files change."""

    def __init__(self, config: Config, wall_s: Callable[[], float]) -> None:
        """Load the credentials. Blocks for about 0.1 s per password.

        Raises RequestError or StoreError, like `tls.contexts`.
        """
        self._config = config
        self._wall_s = wall_s
        self._doubt: str | None = None
        self._validities: list[Validity] = []
        self._rotated = ReloadedFiles("the credentials", tls.files(config), self._read)

    @property
    def pair(self) -> tls.Contexts | None:
        """The TLS contexts for new connections; None without credentials."""
        return self._rotated.current

    def warnings(self) -> list[str]:
        """Return the warnings for `status`."""
        found = [self._rotated.problem] if self._rotated.problem else []
        if self._doubt:
            found.append(f"no peer will accept this node's certificate: {self._doubt}")
        now = datetime.fromtimestamp(self._wall_s(), UTC)
        found += [text for validity in self._validities if (text := _expiry(validity, now))]
        if self._config.password_file is not None:
            found += permission_warnings(self._config.password_file, "--password-file")
        if self._config.key is not None:
            found += permission_warnings(self._config.key, "--key")
        return found

    async def watch(self, files: FileChanges, in_thread: InThread) -> None:
        """Reload changed files and log new warnings, until cancelled."""
        logged: list[str] = []
        watch = Watch()
        with files.watching(self._rotated.files, watch.wake):
            while self.pair is not None:
                warnings = self.warnings()
                for text in warnings:
                    if text not in logged and text != self._rotated.problem:
                        logger.warning("%s", text)
                logged = warnings
                if self._doubt:
                    watch.wake()
                await watch.next_round(CHECK_INTERVAL_S)
                await self._rotated.look(in_thread)
                if self._doubt and (pair := self.pair) is not None:  # the clock may have been corrected
                    self._doubt = tls.refusal_reason(pair)

    def _read(self, replacing: bool) -> tls.Contexts | None:
        pair = tls.contexts(self._config)
        doubt = tls.refusal_reason(pair) if pair is not None else None
        if replacing and doubt:
            raise RequestError(f"no peer would accept this node's certificate: {doubt}")
        self._validities = list(tls.validities(self._config))
        self._doubt = doubt
        return pair


def permission_warnings(path: Path, option: str) -> list[str]:
    """Return a warning if every user of this host can read or replace the secret at `path`."""
    try:
        mode = path.stat().st_mode
    except OSError:
        return []
    return [f"{option} {path} can be accessed by every user of this host: run chmod 600 on it"] if mode & 0o007 else []


def _expiry(validity: Validity, now: datetime) -> str | None:
    what, begin, end = validity
    if now >= end:
        return f"{what} has expired at {end:%Y-%m-%d %H:%M}Z: no new connection succeeds with it"
    if end - now <= min(EXPIRY_WARNING, (end - begin) / 3):
        return f"{what} expires at {end:%Y-%m-%d %H:%M}Z: replace the file, no restart is needed"
    return None
