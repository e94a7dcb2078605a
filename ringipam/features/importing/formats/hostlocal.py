"""Reads and writes the state of the CNI plugin host-local.

It has a directory for each network. In it, each address is a file with the container's id and the interface in two
lines, `last_reserved_ip.N` has the latest address of the Nth set of ranges, and `lock` is held during a change.
"""

import fcntl
import re
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from ringipam.errors import RequestError
from ringipam.features.importing.formats.running import Running
from ringipam.features.importing.found import Entry, Found
from ringipam.model.address import address_text, enclosing, family_of, parse_address
from ringipam.model.attachment import INTERFACE
from ringipam.model.lease import CONTAINER, Lease
from ringipam.model.text import read_text

LOCK = "lock"
LAST = "last_reserved_ip"
LOCK_TRIES = 200
LOCK_PAUSE_S = 0.05
NETWORK_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]*")
"""As the CNI specification has it."""
RESERVED = "ringipam:reserved"
"""In the file of an address that somebody else has. No container can have this id, so no DEL removes the file."""


def read(directory: Path, found: Found) -> None:
    """Read the directory of one network, or that of all. Raises RequestError."""
    try:
        candidates = (directory.resolve(), *sorted(path for path in directory.iterdir() if path.is_dir()))
        networks = list(filter(_is_network, candidates))
        if not networks:
            raise RequestError(f"{directory} is not host-local's directory, which usually is /var/lib/cni/networks")
        running = Running()
        for network in networks:
            with _locked(network, "r"):
                _read_network(network, running, found)
    except OSError as error:
        raise RequestError(f"cannot read {error.filename or directory}: {error.strerror}") from None


def _read_network(network: Path, running: Running, found: Found) -> None:
    sets: dict[int, int] = {}
    for path in network.glob(f"{LAST}.*"):
        with suppress(RequestError, ValueError):
            sets[int(path.suffix[1:])] = parse_address(read_text(path).strip())
    before = len(found.entries)
    for path in sorted(network.iterdir()):
        if path.name != LOCK and not path.name.startswith(LAST):
            found.attempt(str(path), _read_address, path, sets, running, found)
    subnets = {enclosing(entry.address, entry.prefix_len) for entry in found.entries[before:] if entry.prefix_len}
    for subnet in sorted(subnets, key=lambda subnet: subnet.start):
        text = f'if the configuration of {subnet} names no gateway, add "gateway": "{address_text(subnet.start + 1)}"'
        found.note(str(network), f"{text} when you switch it to ringipam")


def _read_address(path: Path, sets: dict[int, int], running: Running, found: Found) -> None:
    address = parse_address(path.name)
    container, _, interface = read_text(path).strip().partition("\n")
    if container == RESERVED:
        return
    if not container:
        found.note(str(path), "the file names no container, as host-local was interrupted")
        return
    seen = running.at(address)
    if not running.has(address):
        found.note(str(path), "no running container was seen with this address; it is taken over all the same")
    elif seen is None:
        found.note(str(path), "several containers have this address; it is taken over for the one that the file names")
    same = [number for number, last in sets.items() if family_of(last) == family_of(address)]
    set_ = min(same, key=lambda number: sets[number] ^ address, default=0)
    labels = running.labels(address, path.parent.name, interface.strip(), set_)
    length = seen.prefix_len if seen else None
    found.add(Entry(str(path), address, length, id=container, class_=CONTAINER, labels=labels, is_local=True))


def write(
    directory: Path, networks: Mapping[str, Mapping[int, Lease | None]], warn: Callable[[str], None]
) -> list[Path]:
    """Give each address of these networks its file: that of a container's lease, or one that only reserves it.

    Returns the files that were missing or had another content.
    """
    written = []
    try:
        _check_directory(directory.resolve(), set(networks))
        for name, addresses in networks.items():
            (directory / name).mkdir(parents=True, exist_ok=True)
            with _locked(directory / name, "a"):
                for at, lease in sorted(addresses.items()):
                    path = directory / name / address_text(at)
                    holder = lease.id if lease else RESERVED
                    content = (f"{holder}\r\n{lease.labels.get(INTERFACE, '')}" if lease else holder).encode()
                    before = path.read_bytes() if path.exists() else b""
                    if before != content:
                        path.write_bytes(content)
                        written.append(path)
                    if (other := "".join(before.decode(errors="replace").split()[:1])) not in ("", holder, RESERVED):
                        warn(_replaced(path, other, lease))
    except OSError as error:
        raise RequestError(f"cannot write {error.filename or directory}: {error.strerror}") from None
    return written


def _replaced(path: Path, other: str, lease: Lease | None) -> str:
    """A lease outlives its container if host-local got the DEL, as after an earlier `hand-back`."""
    text = f"{path} named the container {other!r}. If that runs, it has the same address: restart it"
    return f"{text}. If {lease.id} has ended, release its lease too" if lease else text


def _check_directory(directory: Path, networks: set[str]) -> None:
    """One level too deep or too high, host-local would not find the files, and issue the addresses again."""
    if _is_network(directory) or directory.name in networks - {"networks"}:
        raise RequestError(f"{directory} is the directory of one network: name that of all, {directory.parent}")
    if "networks" not in networks and (directory / "networks").is_dir():
        raise RequestError(f"host-local would not look in {directory}: name {directory / 'networks'}")


def _is_network(directory: Path) -> bool:
    return (directory / LOCK).exists() or any(directory.glob(f"{LAST}*"))


@contextmanager
def _locked(network: Path, mode: str) -> Iterator[None]:
    with ExitStack() as stack:
        if mode == "a" or (network / LOCK).exists():
            file = stack.enter_context((network / LOCK).open(mode))
            for _ in range(LOCK_TRIES):
                with suppress(BlockingIOError):
                    fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                    break
                time.sleep(LOCK_PAUSE_S)
            else:
                raise RequestError(f"host-local keeps {network / LOCK} locked: try again")
        yield
