"""Installs the CNI program, and a network that uses it, where a container runtime looks for them, or removes both."""

import json
import os
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from ringipam.errors import RequestError
from ringipam.model.cni_files import CONFLIST, SUFFIXES
from ringipam.model.paths import mtu_inside
from ringipam.node.store.files import replace_file
from ringipam.runtimes.cni.call import NAME
from ringipam.runtimes.cni.program.conflist import TYPE, Network, is_ours
from ringipam.runtimes.cni.program.ring import MTU_MAX, MTU_MIN, Ring, ask_daemon, mtu_of_the_way_out

COMPILED = Path(__file__).parent / "ringipam"
"""Compiled from ringipam.c by hatch_build.py. Missing if there was no compiler."""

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
    network: Network | None
    ring: Ring
    plugins: Sequence[File] = ()
    """The standard plugins that the host lacks."""
    has_tunnels: bool = False
    """Whether the ring has tunnels, or is to have them."""


def plan(
    bin_dir: Path,
    conf_dir: Path | None,
    *,
    socket: Path,
    cni_dir: Path,
    name: str,
    subnets: Sequence[str] = (),
    routed: bool | None = None,
    mtu: int | None = None,
    for_tunnels: bool = False,
    masquerades: bool = True,
    by_namespace: bool = False,
    force: bool = False,
    plugins_from: Path | None = None,
) -> Installation:
    """Return what an installation would do, without writing anything. Raises RequestError.

    The program goes to `bin_dir`. It asks the daemon at `socket`, and stores releases in `cni_dir` while there is no
    answer. With `conf_dir` there is also a `Network`. If `routed` is None, the daemon decides. If `mtu` is None, the
    host's routes decide, and `for_tunnels` leaves room for tunnels that are still to come. Without `force`, only files
    that ringipam wrote are replaced. Standard plugins that the network needs, and that `bin_dir` lacks, are copied from
    `plugins_from`.
    """
    paths = _as_bytes("--socket", socket, SOCKET), _as_bytes("--cni-dir", cni_dir, DIRECTORY)
    _check_options(name, mtu, conf_dir, by_namespace=by_namespace)
    program = _plan_program(bin_dir, paths, force=force)
    ring = ask_daemon(socket)
    if routed is None:
        routed = ring.has_routes
    plugins = list(_lacking(Network(name, routed=routed), bin_dir, plugins_from)) if plugins_from else []
    if conf_dir is None:
        return Installation(program, None, None, ring, plugins)
    if not routed:
        _check_bridge(subnets, by_namespace=by_namespace)
    if mtu is None:
        mtu = _choose_mtu(ring, subnets, for_tunnels=for_tunnels)
    network = Network(name, subnets, routed, mtu, masquerades, by_namespace)
    conflist = _plan_conflist(conf_dir, network, force=force)
    return Installation(program, conflist, network, ring, plugins, has_tunnels=for_tunnels or bool(ring.tunnel_mtu))


def _check_options(name: str, mtu: int | None, conf_dir: Path | None, *, by_namespace: bool) -> None:
    if not NAME.fullmatch(name):
        raise RequestError(f"--name begins with a letter or digit; dots, dashes and underscores may follow: {name!r}")
    if mtu is not None and not MTU_MIN <= mtu <= MTU_MAX:
        raise RequestError(f"--mtu is a number from {MTU_MIN} to {MTU_MAX}, not {mtu}")
    if by_namespace and conf_dir is None:
        raise RequestError('--by-namespace cannot be combined with --no-conflist: add "byNamespace": true to your ipam')


def _plan_program(bin_dir: Path, paths: Sequence[bytes], *, force: bool) -> File:
    program = _planned(bin_dir / TYPE, _program(*paths), 0o755)
    if not force and not _is_replaceable(program, _is_program):
        raise RequestError(f"{program.path} exists and is not ringipam's CNI program: --force replaces it")
    return program


def _check_bridge(subnets: Sequence[str], *, by_namespace: bool) -> None:
    """Refuse a network that would need several IPv4 gateways on its bridge."""
    ipv4_subnets = [subnet for subnet in subnets if ":" not in subnet]
    if len(ipv4_subnets) > 1:
        raise RequestError("a bridge has only one IPv4 gateway: choose --network routed, or one IPv4 subnet")
    if by_namespace:
        raise RequestError("--by-namespace needs --network routed, as a bridge has only one IPv4 gateway")


def _choose_mtu(ring: Ring, subnets: Sequence[str], *, for_tunnels: bool) -> int:
    mtu = mtu_of_the_way_out(ring, ring.subnets(subnets))
    if for_tunnels and not ring.tunnel_mtu:
        families = {subnet.family for subnet in ring.subnets(subnets)}
        return mtu_inside(mtu, has_ipv6=families != {4})  # without a ring, the families may be unknown
    return mtu


def _plan_conflist(conf_dir: Path, network: Network, *, force: bool) -> File:
    content = f"{json.dumps(network.conflist(), indent=2)}\n".encode()
    conflist = _planned(conf_dir / CONFLIST, content, 0o644)
    if not force and not _is_replaceable(conflist, is_ours):
        raise RequestError(
            f"{conflist.path} was changed by somebody: --force replaces it, --no-conflist installs only the plugin"
        )
    return conflist


def carry_out(installation: Installation) -> None:
    """Write the files. Raises RequestError.

    The network comes last, so that no container starts on a network whose programs are missing.
    """
    for file in (*installation.plugins, installation.program, installation.conflist):
        if file is not None and file.done == "written":
            try:
                file.path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
                with suppress(FileExistsError):  # another installer has brought that plugin meanwhile
                    replace_file(file.path, file.content, file.mode, only_new=file in installation.plugins)
            except OSError as error:
                raise RequestError(
                    f"cannot write {file.path}: {error.strerror}; run this as root, or name another directory"
                ) from None


def uninstall(bin_dir: Path, conf_dir: Path) -> tuple[list[Path], list[Path]]:
    """Remove the network and the program. Returns the removed files, and those that stay. Raises RequestError.

    A network that somebody has changed stays. The program stays while any network in `conf_dir` needs it.
    """
    conflist, program = conf_dir / CONFLIST, bin_dir / TYPE
    removed, kept = [], []
    try:
        networks = [path for path in conf_dir.glob("*") if path.suffix in SUFFIXES and path.is_file()]
        for path in sorted(networks):
            if path == conflist and is_ours(path.read_bytes()):
                removed.append(path)
            elif re.search(rf'"type"\s*:\s*"{TYPE}"'.encode(), path.read_bytes()):
                kept.append(path)
        if program.is_file():
            if not kept and _is_program(program.read_bytes()):
                removed.append(program)
            else:
                kept.append(program)
        for path in removed:
            path.unlink()
    except OSError as error:
        raise RequestError(f"cannot remove {error.filename}: {error.strerror}; run this as root") from None
    return removed, kept


def _lacking(network: Network, bin_dir: Path, source: Path) -> Iterator[File]:
    """Yield the standard plugins that `source` has and `bin_dir` lacks. `obstacles` warns of those that both lack."""
    for name in (network.main_plugin, "portmap", "loopback"):
        # In a container, a link may lead to a directory that is not mounted.
        if not os.path.lexists(bin_dir / name) and os.path.exists(source / name):
            try:
                yield File(bin_dir / name, (source / name).read_bytes(), 0o755, "written")
            except OSError as error:
                raise RequestError(f"cannot read {source / name}: {error.strerror}") from None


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
            missing_bits = mode & 0o111 & ~os.fstat(there.fileno()).st_mode
            is_executable = missing_bits == 0
            is_same = is_executable and not path.is_symlink() and there.read() == content
    except FileNotFoundError, NotADirectoryError:  # the latter if a file is where the directory should be
        is_same = False
    except OSError as error:
        raise RequestError(f"cannot read {path}: {error.strerror}") from None
    return File(path, content, mode, "same" if is_same else "written")


def _is_replaceable(file: File, is_installed: Callable[[bytes], bool]) -> bool:
    """Return whether the file's path is free, or holds this file or another one that ringipam installed."""
    try:
        return file.done == "same" or is_installed(file.path.read_bytes())
    except OSError:
        return not os.path.lexists(file.path)


def _is_program(content: bytes) -> bool:
    """Return whether this is ringipam's CNI program, not its command line or another program."""
    return SOCKET[0] in content and DIRECTORY[0] in content
