"""Hosts forget only deleted documents, and a forgotten document does not come back (safety.md S48)."""

from typing import override

from ringipam.core import keys
from ringipam.core.documents.kinds import FORGOTTEN
from ringipam.core.documents.shared import VERSIONS_MAX
from ringipam.core.durable import BeginAnew, Change, PutDocument
from ringipam.core.wire.gossip import Documents, DocumentVersion
from sim.checkers.base import Checker
from sim.world.cluster import BareWorld
from sim.world.host import Host


class OnlyDeletedIsForgotten(Checker):
    """It follows the disks, and keeps every version that an operator has made."""

    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._made: dict[str, dict[DocumentVersion, None]] = {}
        """Name → all its versions, without the deletions that hosts derive from forgotten versions."""
        self._stored: dict[str, dict[str, Documents]] = {}
        """Host → its documents before the latest commit."""
        self._dropped: dict[str, set[DocumentVersion]] = {}
        """Host → the versions with a content that it had, and has no longer."""

    @override
    def wiped(self, host: Host) -> None:
        self._stored[host.name] = dict(host.disk.durable.documents)
        self._dropped[host.name] = set()

    @override
    def committed(self, host: Host, changes: tuple[Change, ...]) -> None:
        for change in changes:
            if type(change) is BeginAnew:
                self._stored[host.name] = {}
                self._dropped[host.name] = set()
            elif type(change) is PutDocument and change.name.startswith(FORGOTTEN):
                self._follow(host, change.name, change.versions)

    @override
    def settled(self) -> None:
        """A newcomer can get a forgotten version from a late message. It must not keep it."""
        for host in self.world.members():
            for name, versions in host.disk.durable.documents.items():
                if name.startswith(FORGOTTEN) and self._is_forgotten_by_any(versions[0]):
                    self.fail(f"{host.name} has {name} again, which was deleted and forgotten")

    def _follow(self, host: Host, name: str, versions: Documents) -> None:
        stored = self._stored.setdefault(host.name, {})
        dropped = self._dropped.setdefault(host.name, set())
        before = stored.get(name, ())
        stored[name] = versions
        if not versions:
            self.world.mark("a deleted document was forgotten")
        for version in versions:
            if not version.replaces(version):
                self._made.setdefault(name, {})[version] = None
            if version not in before and self._has_forgotten(host, version):
                self.fail(f"{host.name} has version {version.number} of {name} again, which it had forgotten")
        for version in before:
            if version.content and version not in versions and len(versions) < VERSIONS_MAX:
                dropped.add(version)
                if not self._has_ended(version) and self._is_member(version.writer):
                    self.fail(f"{host.name} has dropped version {version.number} of {name}, which nobody has deleted")

    def _has_forgotten(self, host: Host, version: DocumentVersion) -> bool:
        floor = keys.FLOOR.read(host.disk.durable.meta)
        return version.number <= floor and version in self._dropped.get(host.name, ())

    def _is_forgotten_by_any(self, version: DocumentVersion) -> bool:
        return any(self._has_forgotten(host, version) for host in self.world.members())

    def _has_ended(self, version: DocumentVersion) -> bool:
        """Whether an operator has replaced a version, or has deleted its document with a version that outranks it."""
        return any(
            other.replaces(version) or (not other.content and _rank(other) > _rank(version))
            for other in self._made.get(version.name, ())
        )

    def _is_member(self, peer: str) -> bool:
        """The last change of a host that has departed, or has lost data, may have reached nobody in time."""
        is_intact = peer not in self.world.doubts.forgetful
        return is_intact and any(host.settings.peer == peer for host in self.world.members())


def _rank(version: DocumentVersion) -> tuple[int, str]:
    return version.number, version.writer
