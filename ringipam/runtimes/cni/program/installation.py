"""Installs the CNI program, and a network that uses it, where a container runtime looks for them."""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ringipam.client.blocking import Client
from ringipam.errors import RequestError, RingIpamError
from ringipam.model.address import parse_subnet
from ringipam.node.store.files import replace_file
from ringipam.runtimes.cni.call import NAME

COMPILED = Path(__file__).parent / "ringipam"
"""Compiled from ringipam.c by hatch_build.py. Missing if there was no compiler."""

TYPE = "ringipam"
"""The program's name. Runtimes find it by the `type` of a plugin."""
CONFLIST = "10-ringipam.conflist"
BRIDGE = "ringipam0"
PORTS = {"type": "portmap", "capabilities": {"portMappings": True}}
IPS = {"capabilities": {"ips": True}}
"""Runtimes pass on the addresses that a user asks for, also IPv6 ones."""

SOCKET, DIRECTORY = (b"@RINGIPAM-SOCKET@", 108), (b"@RINGIPAM-CNIDIR@", 256)
"""The places of the two paths in the program: the mark before each, and its size, which includes a final zero byte."""


@dataclass(frozen=True, slots=True)
class File:
    path: Path
    content: bytes
    mode: int
    done: str
    """`written`, or `same` if the file is already like this."""


@dataclass(frozen=True, slots=True)
class Installation:
    program: File
    conflist: File | None


def plan(
    bin_dir: Path,
    conf_dir: Path | None,
    *,
    socket: Path,
    cni_dir: Path,
    name: str,
    subnets: Sequence[str] = (),
    routed: bool | None = None,
    force: bool = False,
) -> Installation:
    """Return what an installation would do, without writing anything. Raises RequestError.

    The program goes to `bin_dir`. It asks the daemon at `socket`, and stores releases in `cni_dir` while there is no
    answer. With `conf_dir` there is also a network `name` with `subnets` (see `network`). If `routed` is None, the
    daemon decides. Without `force`, only files that ringipam wrote are replaced.
    """
    paths = _as_bytes("--socket", socket, SOCKET), _as_bytes("--cni-dir", cni_dir, DIRECTORY)
    if not NAME.fullmatch(name):
        raise RequestError(f"--name begins with a letter or digit; dots, dashes and underscores may follow: {name!r}")
    program = _planned(bin_dir / TYPE, _program(*paths), 0o755)
    if not force and not _is_replaceable(program, _is_program):
        raise RequestError(f"{program.path} exists and is not ringipam's CNI program: --force replaces it")
    conflist = None
    if conf_dir is not None:
        routed = _has_routes(socket) if routed is None else routed
        if not routed and sum(":" not in subnet for subnet in subnets) > 1:
            raise RequestError("a bridge has only one IPv4 gateway: choose --network routed, or one IPv4 subnet")
        written = network(name, subnets, routed=routed)
        conflist = _planned(conf_dir / CONFLIST, f"{json.dumps(written, indent=2)}\n".encode(), 0o644)
        if not force and not _is_replaceable(conflist, _is_network):
            raise RequestError(
                f"{conflist.path} was changed by somebody: --force replaces it, --no-conflist installs only the plugin"
            )
    return Installation(program, conflist)


def carry_out(installation: Installation) -> None:
    """Write the files. Raises RequestError.

    The program comes first, so that no container starts on a network whose program is missing.
    """
    for file in (installation.program, installation.conflist):
        if file is not None and file.done == "written":
            try:
                file.path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
                replace_file(file.path, file.content, file.mode)
            except OSError as error:
                raise RequestError(
                    f"cannot write {file.path}: {error.strerror}; run this as root, or name another directory"
                ) from None


def network(name: str, subnets: Sequence[str], *, routed: bool) -> dict[str, Any]:
    """Return a conflist for containers with addresses from ringipam, and their host as gateway. Raises RequestError.

    With `routed`, each container has its own link to the host, which has a route to it. Otherwise the containers of a
    host share a bridge.
    """
    ipam = _ipam(subnets)
    if routed:
        main: dict[str, Any] = {
            "type": "ptp",
            "ipMasq": True,
            "ipam": {**ipam, "routes": [{"dst": "0.0.0.0/0"}, {"dst": "::/0"}]},
        }
    else:
        # hairpinMode: a container can reach itself through a published port or a service.
        # forceAddress: the bridge outlives a change of the subnet, and would refuse the new gateway.
        options = dict.fromkeys(("isDefaultGateway", "forceAddress", "hairpinMode", "ipMasq"), True)
        main = {"type": "bridge", "bridge": BRIDGE, **options, "ipam": ipam}
    return _conflist(name, main | IPS, PORTS)


def _conflist(name: str, *plugins: object) -> dict[str, Any]:
    return {"cniVersion": "1.0.0", "name": name, "plugins": list(plugins)}


def _ipam(subnets: Sequence[str]) -> dict[str, Any]:
    ranges = [{"subnet": str(parse_subnet(subnet))} for subnet in subnets]
    if len(ranges) > 1:
        return {"type": TYPE, "ranges": [[one] for one in ranges]}  # one address from each
    return {"type": TYPE, **(ranges[0] if ranges else {})}


def _networks_ever_written(name: str, subnets: Sequence[str]) -> Iterator[dict[str, Any]]:
    """Yield the conflists that this release and earlier ones write."""
    for routed in (True, False):
        written = network(name, subnets, routed=routed)
        yield written
        yield _conflist(name, {key: value for key, value in written["plugins"][0].items() if key not in IPS}, PORTS)
    main = {"type": "bridge", "bridge": BRIDGE, "ipam": _ipam(subnets)}  # before there were routes
    options = dict.fromkeys(("isGateway", "isDefaultGateway", "ipMasq"), True)
    yield _conflist(name, main | options, PORTS) if subnets else _conflist(name, main)


def _has_routes(socket: Path) -> bool:
    """Return whether the daemon keeps routes to the containers of other hosts. If it does not answer, assume so."""
    try:
        with Client(socket) as daemon:
            return daemon.status().get("routes") != "off"
    except RingIpamError:
        return True


def _as_bytes(option: str, path: Path, place: tuple[bytes, int]) -> bytes:
    size_max = place[1] - 1
    if not path.is_absolute():
        raise RequestError(f"{option} is an absolute path, as a runtime starts the program anywhere, not {path}")
    if "\0" in str(path):
        raise RequestError(f"{option} is not a valid path, as it contains a zero byte: {str(path)!r}")
    if len(os.fsencode(path)) > size_max:
        raise RequestError(f"{option} is a path of at most {size_max} bytes, not {path}")
    return os.fsencode(path)


def _program(*paths: bytes) -> bytes:
    """Return the program with these paths built in."""
    if not COMPILED.exists():
        raise RequestError(
            "this installation has no CNI program, as there was no C compiler: install one (Debian: apt-get"
            " install gcc musl-tools), then ringipam again with pip install --force-reinstall --no-cache-dir"
        )
    program = COMPILED.read_bytes()
    for (mark, size), path in zip((SOCKET, DIRECTORY), paths, strict=True):
        before, found, behind = program.partition(mark)
        if not found or mark in behind or len(behind) < size:
            raise RequestError(f"{COMPILED} is not the program of this release: install ringipam anew")
        program = before + mark + path.ljust(size, b"\0") + behind[size:]
    return program


def _planned(path: Path, content: bytes, mode: int) -> File:
    """Return a file, marked `same` if it is already there."""
    try:
        with path.open("rb") as there:
            executable = mode & 0o111 & ~os.fstat(there.fileno()).st_mode == 0
            same = executable and not path.is_symlink() and there.read() == content
    except (FileNotFoundError, NotADirectoryError):  # the latter if a file is where the directory should be
        same = False
    except OSError as error:
        raise RequestError(f"cannot read {path}: {error.strerror}") from None
    return File(path, content, mode, "same" if same else "written")


def _is_replaceable(file: File, is_ours: Callable[[bytes], bool]) -> bool:
    """Return whether the file's path is free, or holds this file or another one that ringipam installed."""
    try:
        return file.done == "same" or is_ours(file.path.read_bytes())
    except OSError:
        return not os.path.lexists(file.path)


def _is_program(content: bytes) -> bool:
    """Return whether this is ringipam's CNI program, not its command line or another program."""
    return SOCKET[0] in content and DIRECTORY[0] in content


def _is_network(content: bytes) -> bool:
    """Return whether this is a network that ringipam wrote, for any subnets, and that nobody has changed since."""
    try:
        found = json.loads(content)
        name, ipam = found["name"], found["plugins"][0]["ipam"]
        sets = ipam.get("ranges", [[ipam]] if "subnet" in ipam else [])
        return found in _networks_ever_written(name, [ranges[0]["subnet"] for ranges in sets])
    except (ValueError, LookupError, TypeError, AttributeError, RequestError):
        return False
