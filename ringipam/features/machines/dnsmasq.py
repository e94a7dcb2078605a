"""Tells dnsmasq which interface gets which address, by files in its `dhcp-hostsdir`.

dnsmasq reads a new file before the next packet, but forgets what it has read only after SIGHUP.
"""

import ctypes
import os
import re
import secrets
import signal
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from hashlib import blake2b
from itertools import islice
from pathlib import Path

import trio

from ringipam.errors import RequestError
from ringipam.features.machines.relay import Relay
from ringipam.kernel.shortage import process_directories, unless_short
from ringipam.model.address import address_text, parse_address
from ringipam.model.mac import check_mac
from ringipam.model.plan import DHCP_LEASE_S

OURS = "ringipam-"
"""The names of our files start with it."""
NEXT = ".ringipam"
"""dnsmasq ignores files that start with a dot."""
CONFIG = ".conf"
"""The configuration of our own server."""
FILES_MAX = 2_000
"""With more files, they are joined into one."""
ANSWER_S = 0.05
READ_S = 2.5
"""How long dnsmasq may take to read all files. With 10,000 machines it takes a quarter of a second."""
SILENT_S = 0.5
"""If no server answers for so long, none is running."""
UNSEEN = "the daemon cannot find the process of dnsmasq: run both in the same PID namespace"
IN_DELETE_SELF = 0x400
OPTION = re.compile(r'^[ \t]*(dhcp-hostsdir|conf-file|conf-dir|C|7)\s*=?\s*"?(/[^\s,"]*)', re.MULTILINE)
OPTIONS_MAX = 1_000


class Hosts:
    """The files with the entries, and the dnsmasq processes that read them."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.entries: dict[int, str] = {}
        """Address → MAC address."""
        self._number = 0
        self._files = 0

    def load(self) -> None:
        """Read what an earlier process of the daemon has written, in the order of its changes."""
        if not self.directory.is_dir():
            self.directory.mkdir(parents=True)
            self.directory.chmod(0o755)
        for file in sorted(self._ours(), key=lambda file: file.stat().st_mtime_ns):
            for line in file.read_text(errors="replace").splitlines():
                with suppress(RequestError, ValueError):  # a power failure can damage it; all are written anew
                    mac, address, _ = line.split(",")
                    self.entries[parse_address(address)] = check_mac(mac)

    def _ours(self) -> list[Path]:
        """Return our files. Raises OSError, which `Path.glob` would hide: dnsmasq offers what a missed one lists."""
        return [file for file in self.directory.iterdir() if file.name.startswith(OURS)]

    @property
    def has_many_files(self) -> bool:
        return self._files >= FILES_MAX

    def add(self, new: Mapping[int, str]) -> None:
        """Add entries, which dnsmasq reads at once."""
        self.entries |= new
        self._number += 1
        self._files += 1
        file = self._written(_lines(new))
        file.rename(self.directory / f"{OURS}{self._number}")

    def _written(self, lines: Iterable[str]) -> Path:
        """Return a new file that dnsmasq can read, which runs as `nobody`."""
        file = self.directory / NEXT
        file.write_text("".join(lines))
        file.chmod(0o644)
        return file

    async def read_again(self, relays: Collection[Relay], lost: Mapping[int, str]) -> bool:
        """Let dnsmasq forget everything but the present entries, and wait until it has. Raises OSError.

        `lost` are the addresses that other interfaces had, with their MAC addresses.
        Returns whether a dnsmasq was found.
        """
        # In each network, an address that no machine has is offered to an invented interface.
        # That shows that the files were read.
        invented = "02:" + secrets.token_bytes(5).hex(":")
        self._write_all([f"{invented},{address_text(relay.network.start)}\n" for relay in relays])
        if not (readers := find_readers(self.directory)):  # it reads them when it starts
            return False
        for reader in readers:
            try:
                os.kill(reader, signal.SIGHUP)
            except PermissionError:
                raise OSError(0, "dnsmasq runs as another user: the daemon needs the capability CAP_KILL") from None
        for relay in relays:
            with trio.move_on_after(READ_S) as limit:
                while not await relay.offers([invented], ANSWER_S):
                    pass
            if limit.cancelled_caught:
                advice = "check that it runs, and has a static dhcp-range for that subnet (docs/machines.md)"
                raise OSError(0, f"dnsmasq does not serve {relay.network}: {advice}")
            for address, mac in lost.items():
                relay.release(address, mac)
        return True

    async def check_unread(self, relays: Collection[Relay]) -> None:
        """Raise OSError if a dnsmasq answers that this daemon cannot find. It goes on offering all former entries."""
        mac = _probe_mac(self.directory)
        file = self._written(f"{entry}\n" for entry in probe_entries(self.directory, relays))
        file = file.rename(self.directory / f"{OURS}probe")
        try:
            with trio.move_on_after(SILENT_S):
                while relays:
                    for relay in relays:
                        if (await relay.offers([mac], ANSWER_S)).get(mac) == _probed(relay):
                            raise OSError(0, UNSEEN)
        finally:
            file.unlink(missing_ok=True)

    def _write_all(self, more: list[str]) -> None:
        """Replace all our files by one, which dnsmasq reads only after SIGHUP, as it does not watch for links."""
        file = self._written([*_lines(self.entries), *more])
        former = self._ours()
        os.link(file, self.directory / f"{OURS}all-{secrets.token_hex(4)}")
        for path in (file, *former):
            path.unlink()
        self._files = 1


def probe_entries(directory: Path, relays: Iterable[Relay]) -> list[str]:
    """Return the entries by which `check_unread` knows the server of a directory. Nested networks can share one."""
    return sorted({f"{_probe_mac(directory)},{_probed(relay)}" for relay in relays})


def _probe_mac(directory: Path) -> str:
    # Another daemon of this host may have a server too.
    return "02:" + blake2b(bytes(directory.resolve()), digest_size=5).digest().hex(":")


def _probed(relay: Relay) -> str:
    # dnsmasq ignores a second entry for an address. So this one never changes, and differs from that of `read_again`.
    return address_text(relay.network.range.end - 1)


def _lines(entries: Mapping[int, str]) -> Iterator[str]:
    # dnsmasq 2.90 crashes at SIGHUP if an entry has a tag.
    return (f"{mac},{address_text(address)},{DHCP_LEASE_S}\n" for address, mac in entries.items())


def find_readers(directory: Path) -> list[int]:
    """Return the numbers of the dnsmasq processes that read a directory. Raises OSError."""
    wanted = _description(directory)
    readers = []
    for process in process_directories():
        with unless_short():  # it has ended
            if (process / "comm").read_bytes() != b"dnsmasq\n":
                continue
            try:
                is_reading = any(wanted in _while_open(file) for file in (process / "fdinfo").iterdir())
                # If the directory was deleted and made again, dnsmasq has lost its watch, and keeps all entries.
                may_read = not is_reading and directory.samefile(f"{process}/root{directory.resolve()}")
            except PermissionError:  # that needs the capability CAP_SYS_PTRACE
                is_reading, may_read = False, True
            if is_reading or (may_read and directory.resolve() in _configured_directories(process)):
                readers.append(int(process.name))
    return readers


def _while_open(fdinfo: Path) -> str:
    """Return what the kernel says of a file descriptor, or "" if its process has closed that meanwhile."""
    with suppress(FileNotFoundError):
        return fdinfo.read_text()
    return ""


def _configured_directories(process: Path) -> set[Path]:
    """Return each `dhcp-hostsdir` in the command line of a dnsmasq, and in its files."""
    command = re.sub(r"\0-*", "\n", (process / "cmdline").read_text(errors="replace"))
    options = OPTION.findall(command)
    if not re.search(r"^(conf-file|C)", command, re.MULTILINE):
        options.append(("conf-file", "/etc/dnsmasq.conf"))
    for name, path in islice(options, OPTIONS_MAX):  # the list grows
        if name != "dhcp-hostsdir":
            with unless_short():
                files = Path(path).iterdir() if name in ("conf-dir", "7") else [Path(path)]
                for file in files:
                    with unless_short():
                        options += OPTION.findall(file.read_text(errors="replace"))
    # The file of our own server lies in its directory, and may have been deleted with that.
    own = {Path(path).parent.resolve() for name, path in options if name == "conf-file" and Path(path).name == CONFIG}
    return own | {Path(path).resolve() for name, path in options if name == "dhcp-hostsdir"}


def _description(directory: Path) -> str:
    """Return how the kernel describes this directory in the fdinfo of processes that watch it: see proc(5)."""
    libc = ctypes.CDLL(None, use_errno=True)
    watch = libc.inotify_init1(os.O_CLOEXEC)
    if watch < 0:
        raise OSError(ctypes.get_errno(), "cannot create an inotify instance")
    try:
        if libc.inotify_add_watch(watch, os.fsencode(directory), IN_DELETE_SELF) < 0:
            raise OSError(ctypes.get_errno(), f"cannot watch {directory}")
        described = re.search(r" ino:\w+ sdev:\w+ ", Path(f"/proc/self/fdinfo/{watch}").read_text())
        assert described is not None
        return described[0]
    finally:
        os.close(watch)
