"""Runs the protocol core of a published release, so that its hosts can form one ring with today's.

The core is imported from the archive of its source, under a package name of its own. Nothing is shared with today's
core: `ReleasedPeer` translates what goes in and what comes out, and messages pass as bytes through both codecs. So each
side ignores what it does not know, as on a real link. The rest of the simulator sees only today's classes. What drives
the core is today's, including its `Outbox`.
"""

import re
import sys
import tarfile
import tomllib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import fields, is_dataclass, replace
from enum import Enum
from functools import cache, partial
from importlib import import_module
from importlib.abc import SourceLoader
from importlib.machinery import ModuleSpec
from importlib.util import spec_from_loader
from pathlib import Path
from types import ModuleType
from typing import Any, override

from ringipam.core.durable import Conflict, Stored
from ringipam.core.events import Asked, Effect, Event, Received, Reply, Send
from ringipam.core.ring.ring import Ring
from ringipam.core.rng import Rng
from ringipam.core.settings import AWAKE_MS, MESH_MAX, Settings
from ringipam.core.wire.codec import decode, encode
from ringipam.errors import PeerError, RequestError
from ringipam.model.address import ALL_ADDRESSES, Cidr, Range
from ringipam.model.lease import Lease
from sim.checkout import require_checkout

ARCHIVE = str(Path(__file__).parents[2] / "tests/releases/fcde781/source.tar.xz")
"""The source of the release before, which forms one ring with today's code."""

DOWNGRADES = True
"""Whether a host can go back to that release on its disk: only while both have the same schema version.

A release refuses the database of a newer schema. So when the schema changes, set this to False, and hosts are only
upgraded. A simulated disk always holds today's `Stored`, in which new tables are empty until the upgrade. If the
migration also changes stored data, `upgrade` in sim/faults/processes.py must change the disk in the same way.
"""

UNTRANSLATED = "PrefixOwner", "TunnelHost"
"""Parts of the answer to `FindRoutes` that only the release's own daemon can read."""

IMPORT = re.compile(rb"^(\s*(?:from|import) )ringipam\b", re.MULTILINE)


@cache
def released(archive: str) -> ReleasedCore:
    """The core of the release whose source is in this archive. The archive's folder is named after the release."""
    require_checkout("a run with two releases")
    return ReleasedCore(Path(archive))


class ReleasedCore:
    """The modules of a release that the simulator needs."""

    def __init__(self, archive: Path) -> None:
        self.package = f"ringipam_{archive.parent.name}"
        self._archive = _Archive(archive, self.package)
        sys.meta_path.append(self._archive)
        project = tomllib.loads(self._archive.text("pyproject.toml"))["project"]
        self.version: str = project.get("version") or self.module("version").__version__  # there from 0.8 on
        self.codec = self.module("core.wire.codec")
        self.events = self.module("core.events")
        self.peer = partial(self.module("core.peer").Peer, features=self.module("features").rules())
        self.rng = self.module("core.rng").Rng
        self.peer_error = self.module("errors").PeerError
        self.theirs = _Translator(self.package)
        self.ours = _Translator("ringipam")

    def module(self, name: str) -> Any:
        """The module of the release with this name."""
        return import_module(f"{self.package}.{name}")

    def make_peer(self, settings: Settings, stored: Stored, rng: Rng, now: int) -> ReleasedPeer:
        """Release 0.7 has no setting for the size of its mesh, and stays awake for longer."""
        own = replace(settings, release=self.version, mesh_max=MESH_MAX)
        if settings.awake_ms == AWAKE_MS:
            own = replace(own, awake_ms=self.module("core.settings").AWAKE_MS)
        return ReleasedPeer(self, own, stored, rng, now)


class ReleasedPeer:
    """A peer of another release. It has the methods of today's `Peer` that drivers and checkers use."""

    def __init__(self, core: ReleasedCore, settings: Settings, stored: Stored, rng: Rng, now: int) -> None:
        self._core = core
        theirs = core.theirs
        self._peer = core.peer(theirs(settings), theirs(stored), core.rng(rng.bits64()), now)
        self._ring: Ring | None = None
        self.space = _View(self._peer.space, core.ours)
        self.register = _View(self._peer.register, core.ours)
        self.shared = _View(self._peer.shared, core.ours)
        self.planned = _View(self._peer.planned, core.ours)

    def start(self, now: int) -> list[Effect]:
        return self._effects(self._peer.start(now))

    def step(self, event: Event, now: int) -> list[Effect]:
        """Raises PeerError, as today's `Peer` does."""
        try:
            return self._effects(self._peer.step(self._event(event), now))
        except self._core.peer_error as error:
            raise PeerError(error.message) from error
        except NotKnownError as error:
            if not isinstance(event, Asked):
                raise
            return [Reply(event.request, RequestError(str(error)))]

    def _event(self, event: Event) -> Any:
        """The event in the classes of the release. A message arrives as bytes, as in `ringipam.node.link`."""
        if not isinstance(event, Received):
            return self._core.theirs(event)
        codec, events = self._core.codec, self._core.events
        try:
            return events.Received(event.link, codec.decode(encode(event.message)))
        except codec.UnknownKindError as error:
            return events.NotUnderstood(event.link, error.kind)

    def _effects(self, effects: Sequence[Any]) -> list[Effect]:
        if effects:
            self._ring = None
        return [self._effect(effect) for effect in effects]

    def _effect(self, effect: Any) -> Effect:
        if type(effect) is self._core.events.Send:
            # Today's codec must know every message of the release. If it raises PeerError, that fails the run.
            return Send(effect.link, decode(self._core.codec.encode(effect.message)))
        found: Effect = self._core.ours(effect)
        return found

    @property
    def deadline(self) -> int | None:
        found: int | None = self._peer.deadline
        return found

    # ── for checkers ─────────────────────────────────────────────────────────────────────────────

    @property
    def ring(self) -> Ring | None:
        """A copy, which is kept until a step has effects, as each change of the ring is stored."""
        if self._ring is None and self._peer.ring is not None:
            self._ring = Ring.from_tokens(ALL_ADDRESSES, self._core.ours(self._peer.ring.tokens()))
        return self._ring

    @property
    def cluster(self) -> str:
        return str(self._peer.cluster)

    @property
    def leases(self) -> Mapping[str, Lease]:
        found: Mapping[str, Lease] = self._core.ours(self._peer.leases)
        return found

    @property
    def ranges(self) -> tuple[Cidr, ...]:
        found: tuple[Cidr, ...] = self._core.ours(self._peer.ranges)
        return found

    @property
    def complete(self) -> bool:
        return bool(self._peer.complete)

    @property
    def rivals(self) -> list[Lease]:
        """The leases that have lost their address to another one."""
        return [*map(self._core.ours, self._peer.state.history.rivals)]

    def carried(self) -> list[Conflict]:
        return [*map(self._core.ours, self._peer.disputes.carried())]

    def possessed(self) -> list[Range]:
        found: list[Range] = self._core.ours(self._peer.possessed())
        return found

    def linked(self, peer: str) -> bool:
        return bool(self._peer.linked(peer))

    def queues(self) -> dict[str, int]:
        return dict(self._peer.queues())


class _View:
    """An object of the release, to be read only: its attributes and results are today's values."""

    def __init__(self, of: object, ours: _Translator) -> None:
        self._of = of
        self._ours = ours

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._of, name)
        if callable(found):
            return lambda *args, **options: self._ours(found(*args, **options))
        return self._ours(found)


# ── translation ──────────────────────────────────────────────────────────────────────────────────


class NotKnownError(Exception):
    """A value has something that the other release does not know."""


class _Translator:
    """Turns values into those of a package, whose classes and fields are found by their names, as modules move."""

    def __init__(self, package: str) -> None:
        self._package = package
        self._ways: dict[type, Callable[[Any], Any]] = {}

    def __call__(self, value: Any) -> Any:
        kind = type(value)
        way = self._ways.get(kind)
        if way is None:
            way = self._ways[kind] = self._way(kind)
        return way(value)

    def _way(self, kind: type) -> Callable[[Any], Any]:
        """How values of this class are translated."""
        if not kind.__module__.startswith("ringipam"):
            if issubclass(kind, dict):
                return lambda value: {self(key): self(inner) for key, inner in value.items()}
            if issubclass(kind, tuple | list | set | frozenset):
                return lambda value: kind(map(self, value))
            return lambda value: value
        if hasattr(kind, "verbs"):  # a part, which an answer hands to the daemon
            return lambda value: value
        if kind.__name__ in UNTRANSLATED:
            return lambda value: value
        target: Any = self._named(kind)
        if issubclass(kind, Enum):
            return lambda value: target[value.name]
        if issubclass(kind, Exception):
            return lambda error: target(error.message, **self(dict(error.details)))
        theirs = _names(target)
        known = [name for name in _names(kind) if name in theirs]
        whole = len(known) == len(_names(kind))

        def translate(value: Any) -> Any:
            if not whole and kind(**{name: getattr(value, name) for name in known}) != value:
                raise NotKnownError(f"{self._package} does not know all of this: {value}")
            return target(**{name: self(getattr(value, name)) for name in known})

        return translate

    def _named(self, kind: type) -> type:
        """The class with the same name: in the same module, or else the one with the most fields in common."""
        home = sys.modules.get(f"{self._package}.{kind.__module__.partition('.')[2]}")
        if isinstance(unmoved := getattr(home, kind.__name__, None), type):
            return unmoved
        modules = [module for name, module in sys.modules.items() if name.partition(".")[0] == self._package]
        namesakes = (vars(module).get(kind.__name__) for module in modules)
        found = [namesake for namesake in namesakes if isinstance(namesake, type)]
        if not found:
            raise NotKnownError(f"{self._package} has no {kind.__name__}")
        names = {*_names(kind)}
        # Of two classes with the same fields, such as both `Lease`s, the derived one has the methods.
        return max(found, key=lambda other: (len(names.intersection(_names(other))), len(other.__mro__)))


def _names(kind: Any) -> Sequence[str]:
    """The fields of a struct, a named tuple or a dataclass. Other classes have none."""
    if is_dataclass(kind):
        return [field.name for field in fields(kind)]
    return getattr(kind, "__struct_fields__", None) or getattr(kind, "_fields", ())


# ── import ───────────────────────────────────────────────────────────────────────────────────────


class _Archive(SourceLoader):
    """Imports the package `ringipam` of an archive under another name."""

    def __init__(self, archive: Path, package: str) -> None:
        self._package = package
        with tarfile.open(archive) as tar:
            files = {f"{archive}/{member.name}": tar.extractfile(member) for member in tar}
            self._sources = {path: file.read() for path, file in files.items() if file is not None}
        self._archive = archive
        self._root = f"{archive}/ringipam"

    def text(self, path: str) -> str:
        return self._sources[f"{self._archive}/{path}"].decode()

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        loader: Any = self  # the stubs still demand `load_module`, which Python 3.15 has removed
        return spec_from_loader(fullname, loader) if self.has(fullname) else None

    def has(self, fullname: str) -> bool:
        return fullname.partition(".")[0] == self._package and self.get_filename(fullname) in self._sources

    @override
    def get_filename(self, fullname: str) -> str:
        path = self._root + fullname.removeprefix(self._package).replace(".", "/")
        return f"{path}/__init__.py" if f"{path}/__init__.py" in self._sources else f"{path}.py"

    @override
    def get_data(self, path: str | bytes) -> bytes:
        """The source, in which imports stay within the release."""
        assert isinstance(path, str)
        return IMPORT.sub(rb"\1" + self._package.encode(), self._sources[path])
