"""What `setup` does for tunnels: it offers them, and gives `wireguard-go` its rights.

A joining host learns only from its daemon whether the ring has tunnels. So the steps for `wireguard-go` can come after
the daemon's start. Asking the kernel for WireGuard loads the module, so that is done only if tunnels are in question.
"""

import os
import pwd
import shutil
import stat
from collections.abc import Iterator
from contextlib import suppress
from functools import partial

from ringipam.features import FEATURES
from ringipam.features.setup import service
from ringipam.features.setup.dialogue import Dialogue
from ringipam.features.setup.files import Record, Step
from ringipam.kernel import wireguard
from ringipam.kernel.routes import may_change_routes
from ringipam.model.hostport import PORT_DEFAULT
from ringipam.terminal.programs import find_program

TUN = "/dev/net/tun"
RIGHTS = f"""\
# Written by `ringipam setup`, and removed by `uninstall`. It lets the daemon run wireguard-go.
[Service]
BindPaths=-{TUN}
DeviceAllow={TUN} rw
# For its socket. Only the service sees this directory, and other users of wireguard-go keep theirs.
TemporaryFileSystem={wireguard.SOCKETS}:mode=1777,size=64k,noexec
"""
QUESTION = f"Connect the hosts by encrypted tunnels, as clouds and several sites need (UDP port {PORT_DEFAULT})"
INSTALL = f"install {wireguard.PROGRAM} (`apt install {wireguard.PROGRAM}`), or a kernel with WireGuard"


def _lacks_wireguard() -> bool:
    return not (wireguard.is_in_kernel() or find_program(wireguard.PROGRAM))


def are_wanted(dialogue: Dialogue) -> bool:
    """Ask the operator of a first host."""
    if not dialogue.can_ask or "routes" not in FEATURES or not may_change_routes():
        return False
    if lacks := _lacks_wireguard():
        dialogue.say(f"this host has no WireGuard, so tunnels are not proposed. For tunnels, {INSTALL}")
    return dialogue.agrees(QUESTION, default=not lacks)


# ── wireguard-go ─────────────────────────────────────────────────────────────────────────────────


def warnings() -> Iterator[str]:
    """Yield what the operator has to add to this host."""
    if wireguard.is_in_kernel():
        return
    if not find_program(wireguard.PROGRAM):
        yield f"this host has no WireGuard, which tunnels need: {INSTALL}"
    if not (service.is_of_root() or _is_open_to_all(TUN)):
        yield f"{wireguard.PROGRAM} cannot open {TUN}: run `modprobe tun; chmod 0666 {TUN}`, as udev does"


def _is_open_to_all(path: str) -> bool:
    with suppress(OSError):
        return os.stat(path).st_mode & stat.S_IRWXO >= stat.S_IROTH | stat.S_IWOTH
    return False


def rights(record: Record) -> Iterator[Step]:
    """Yield the steps that let the daemon run `wireguard-go`, if it has to and may not."""
    if wireguard.is_in_kernel():
        return
    if service.has_systemd():
        if not service.DROP_IN.exists():
            text = f"let the service run {wireguard.PROGRAM}: write {service.DROP_IN}"
            yield Step(text, partial(_write_drop_in, record))
    elif not service.is_of_root() and _group_of_the_sockets() in (None, 0):
        yield Step(f"let the user {service.USER} add a socket to {wireguard.SOCKETS}", _share_sockets)


def _write_drop_in(record: Record) -> None:
    record.restart_is_due = True
    record.write(service.DROP_IN, RIGHTS.encode())
    service.run("systemctl", "daemon-reload")


def _group_of_the_sockets() -> int | None:
    return wireguard.SOCKETS.stat().st_gid if wireguard.SOCKETS.exists() else None


def _share_sockets() -> None:
    """The directory keeps its owner, and the sticky bit protects the sockets of others."""
    wireguard.SOCKETS.mkdir(exist_ok=True)
    wireguard.SOCKETS.chmod(0o1775)
    shutil.chown(wireguard.SOCKETS, group=pwd.getpwnam(service.USER).pw_gid)


def resets() -> Iterator[Step]:
    """Yield the step that takes back what a daemon without systemd was given."""
    if service.has_user() and _group_of_the_sockets() == pwd.getpwnam(service.USER).pw_gid != 0:
        yield Step(f"give {wireguard.SOCKETS} back to root", _unshare_sockets)


def _unshare_sockets() -> None:
    shutil.chown(wireguard.SOCKETS, group=0)
    wireguard.SOCKETS.chmod(0o755)
