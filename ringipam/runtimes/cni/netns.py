"""Reads from the kernel which network namespace is at a path, which are in use, and the boot id."""

import os
import re
from collections.abc import Iterator
from dataclasses import dataclass
from ipaddress import IPv6Address
from pathlib import Path

from ringipam.kernel.namespaces import inside
from ringipam.kernel.shortage import unless_short
from ringipam.node.boot_id import BOOT_ID, boot_id

PROC = Path("/proc")
PROCESS_PATH = re.compile(r"/proc/([1-9][0-9]{0,6})/ns/net")
NAMESPACE_MOUNT = re.compile(r"^\d+ \d+ \S+ net:\[(\d+)\] (\S+) ", re.MULTILINE)
"""The inode and the path in a line of `mountinfo` (proc(5))."""
QUICK = ("/proc/", "/run/", "/var/run/")
"""Paths below these are in memory, so `stat` never blocks."""


@dataclass(frozen=True, slots=True)
class Kernel:
    """Reads files of the kernel, which tests replace. A namespace is named by the "device:inode" of `stat`.

    Searches raise OSError in a shortage.
    """

    proc: Path = PROC
    boot_id: Path = BOOT_ID

    def boot(self) -> str:
        return boot_id(self.boot_id)

    def own(self) -> str:
        """Return the network namespace of this process, or "" if it cannot be read."""
        return self.at(f"{self.proc}/self/ns/net") or ""

    def processes(self) -> str:
        """Return the process namespace of this process, to which its /proc is limited, or "" if it cannot be read."""
        return self.at(f"{self.proc}/self/ns/pid") or ""

    def identify(self, path: str, caller: int) -> str:
        """Return the namespace at `path` as the process `caller` sees it, or "" if it is not the same for this process.

        The caller may have other mounts and another process namespace, and `/proc/self` is another process for it. A
        file outside the kernel's file system for namespaces may be the mount point of a namespace whose mount this
        process does not see.
        """
        path = os.path.normpath(path)
        if not path.startswith("/") or path.startswith((f"{self.proc}/self/", f"{self.proc}/thread-self/")):
            return ""
        found = self.at(path) or ""
        own = self.own()
        if not own or found.partition(":")[0] != own.partition(":")[0]:
            return ""
        directory, name = os.path.split(path)  # links are resolved first: below `root` they would lead back here
        return found if self.at(f"{self.proc}/{caller}/root{os.path.realpath(directory)}/{name}") == found else ""

    def at(self, path: str) -> str | None:
        """Return the namespace at `path`, None if nothing is there, or "" if that is unknown."""
        try:
            status = os.stat(path)
        except FileNotFoundError, NotADirectoryError, ProcessLookupError:  # the last one if a process is ending
            return None
        except OSError, ValueError:
            return ""
        return f"{status.st_dev}:{status.st_ino}"

    def is_gone_from(self, path: str, namespace: str) -> bool:
        """Return whether nothing or another namespace is at `path`. Returns False if that is unknown."""
        return self.at(path) not in ("", namespace)

    def in_use(self) -> set[str] | None:
        """Return the namespaces with a thread in them, or None if not every thread can be seen.

        One thread without permission is enough for None, as it may be the container's. Only process 1 does not count:
        it is older than the daemon, so no ADD was for it. If /proc lists it, processes of other users are not hidden
        (proc(5), hidepid).
        """
        device = self.own().partition(":")[0]
        found: set[str] = set()
        if not device or not (self.proc / "1").is_dir():
            return None
        for process, task in self._tasks():
            try:
                link = os.readlink(f"{task}/ns/net")
            except FileNotFoundError, ProcessLookupError:
                continue  # it has ended or is ending, and has no namespaces any more
            except OSError:
                if process == "1" or self.at(task) is None:  # EACCES also means that it was reaped during the call
                    continue
                return None
            found.add(f"{device}:{link.partition('[')[2].rstrip(']')}")
        return found

    def addresses_in(self, namespace: str) -> frozenset[str]:
        """Return the addresses in a namespace, or none if no thread is seen in it."""
        for _, task in self._tasks():
            if self.at(f"{task}/ns/net") == namespace and (found := addresses_seen_by(Path(task))):
                return found
        return frozenset()

    def mount_of(self, namespace: str) -> str:
        """Return a path at which a namespace is mounted, as by `ip netns add`, or ""."""
        with unless_short():
            return self._find_mount(namespace)
        return ""

    def _find_mount(self, namespace: str) -> str:
        """Like `mount_of`, but raises any OSError. A daemon in a container may lack mounts that process 1 has."""
        wanted = namespace.partition(":")[2]
        for process, root in (("self", ""), ("1", f"{self.proc}/1/root")):
            with open(f"{self.proc}/{process}/mountinfo", "rb", buffering=0) as file:
                mounts = os.fsdecode(file.readall())
            if f" net:[{wanted}] " not in mounts:  # the usual case in an ADD, and faster than the pattern
                continue
            for inode, path in NAMESPACE_MOUNT.findall(mounts):
                if inode == wanted:
                    return root + _unescaped(path)
        return ""

    def addresses_if_mounted(self, namespace: str, last_path: str) -> frozenset[str] | None:
        """Return the addresses in a mounted namespace, even one without a process. None if they cannot be read.

        All mounts are read only if the namespace is not at `last_path`.
        """
        with unless_short():
            path = last_path if self.at(last_path) == namespace else self._find_mount(namespace)
            return inside(path, lambda: _read_addresses(self.proc / "thread-self")) if path else frozenset()
        return None

    def names_process(self, path: str) -> bool:
        """Return whether a path is /proc/PID/ns/net of a process that exists, even if /proc hides that."""
        if not (named := PROCESS_PATH.fullmatch(path)):
            return False
        try:
            os.kill(int(named[1]), 0)
        except OSError as error:
            return isinstance(error, PermissionError)
        return True

    def _tasks(self) -> Iterator[tuple[str, str]]:
        """Yield the process number and the directory of every thread."""
        for process in os.listdir(self.proc):
            if not process.isdecimal():
                continue
            place = f"{self.proc}/{process}/task"
            try:
                threads = os.listdir(place)
            except FileNotFoundError, ProcessLookupError:
                continue
            except PermissionError:  # hidepid=noaccess. The caller must learn that there is one that it cannot read
                threads = [process]
            yield from ((process, f"{place}/{thread}") for thread in threads)


def addresses_seen_by(process: Path) -> frozenset[str]:
    """Return the addresses in the network namespace of a process or thread in /proc, or none if it has ended.

    Raises OSError in a shortage.
    """
    with unless_short():
        return _read_addresses(process)
    return frozenset()


def _read_addresses(process: Path) -> frozenset[str]:
    files = (process / "net" / name for name in ("fib_trie", "if_inet6"))
    return listed_addresses("".join(file.read_text(errors="replace") for file in files if file.exists()))


def listed_addresses(text: str) -> frozenset[str]:
    """Return the addresses of all interfaces in a namespace, from its /proc/net/if_inet6 and /proc/net/fib_trie.

    Loopback and link-local addresses are left out, as every container has them.
    """
    ipv4 = re.findall(r"\|-- (?!127\.)([0-9.]+)\n +/32 host LOCAL", text)
    ipv6 = re.findall(r"^([0-9a-f]{32}) \w+ \w+ 00 ", text, re.MULTILINE)
    return frozenset([*ipv4, *(str(IPv6Address(int(address, 16))) for address in ipv6)])


def _unescaped(path: str) -> str:
    return re.sub(r"\\([0-7]{3})", lambda octal: chr(int(octal[1], 8)), path)


def is_quick(path: str) -> bool:
    return os.path.normpath(path).startswith(QUICK)
