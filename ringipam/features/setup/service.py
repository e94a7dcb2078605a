"""Starts and stops the daemon: with systemd, or as a background process where systemd does not run."""

import fcntl
import os
import pwd
import signal
import socket
import struct
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

from ringipam.errors import RequestError, RequestTimeoutError
from ringipam.features.setup.files import CONFIG, PASSWORD, Record, Step
from ringipam.model.locations import SYSTEM_DATA, SYSTEM_SOCKET
from ringipam.node.store.directory import LOCK
from ringipam.node.store.files import replace_file
from ringipam.terminal.programs import find_program
from ringipam.terminal.unit import program, unit_problem, unit_text

USER = "ringipam"
NAME = "ringipam.service"
UNIT = Path("/etc/systemd/system") / NAME
DROP_IN = Path(f"{UNIT}.d/wireguard-go.conf")
PACKAGED = tuple(Path(prefix, "lib/systemd/system", NAME) for prefix in ("/usr/local", "/usr", "/"))
LOG = Path("/var/log/ringipam.log")
"""Of the background process."""
CAPABILITIES = "-all,+net_admin,+net_raw,+net_bind_service"
"""Those of the unit."""
COMMAND_S = 120.0
LOOK_S = 0.05


def has_systemd() -> bool:
    """Whether systemd runs this system (sd_booted(3)). A chroot may see the /run of another one."""
    with suppress(OSError):
        if not os.path.samefile("/proc/1/root", "/"):
            return False
    return os.path.isdir("/run/systemd/system")


def has_user() -> bool:
    with suppress(KeyError):
        return bool(pwd.getpwnam(USER))
    return False


def daemon_process() -> int | None:
    """Return the id of the process that listens at the system's socket; 0 if it is in another PID namespace."""
    return found[0] if (found := _listener()) else None


def _listener() -> tuple[int, ...] | None:
    """Return the process, user and group of the daemon."""
    with suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(1)
        connection.connect(str(SYSTEM_SOCKET))
        return struct.unpack("3i", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
    return None


def is_of_root() -> bool:
    """Whether the daemon runs as root, or will."""
    if found := _listener():
        return found[1] == 0
    if not has_systemd():
        return not has_user()
    unit = next((path.read_text() for path in (UNIT, *PACKAGED) if path.is_file()), unit_text())
    return f"User={USER}" not in unit.splitlines()


def preparations(record: Record) -> Iterator[Step]:
    """Yield the steps that make what systemd needs and no package has made. Raises RequestError."""
    if not has_systemd():
        return
    if not has_user():
        add = ("useradd", "--system", "--user-group", "--no-create-home", "--home-dir", str(SYSTEM_DATA))
        yield record.making("user", f"add the user {USER}", lambda: run(*add, "--shell", "/usr/sbin/nologin", USER))
    if not any(map(os.path.lexists, (UNIT, *PACKAGED))):
        if problem := unit_problem():
            raise RequestError(f"{problem}, with a Python that is there too (docs/install.md#the-wheel)")
        yield record.making("unit", f"write {UNIT}", lambda: replace_file(UNIT, unit_text().encode(), 0o644))


def starting(record: Record) -> Step:
    def start() -> None:
        if "config" in record.made and has_user() and PASSWORD.exists():
            give(PASSWORD, USER)
        if has_systemd():
            _start_unit()
        else:
            if not LOG.exists():
                record.making("log", "", _create_log).run()
            _start_process()
        record.restart_is_due = False
        record.save()

    background = f"start the daemon in the background, with its log in {LOG}"
    return record.making("service", f"enable and start {NAME}" if has_systemd() else background, start)


def restarting(record: Record) -> Step:
    def restart() -> None:
        if _is_of_the_unit():  # unlike a stop, this keeps the sockets of DNS
            run("systemctl", "daemon-reload")
            run("systemctl", "restart", NAME)
        else:
            stop()
        starting(record).run()

    effect = "interrupts any tunnels of wireguard-go" if DROP_IN.exists() else "running containers do not notice"
    return Step(f"restart the daemon, which {effect}", restart)


def _is_of_the_unit() -> bool:
    """Whether systemd has started the daemon that runs."""
    return has_systemd() and run("systemctl", "show", "--value", "-p", "MainPID", NAME).strip() == str(daemon_process())


def _create_log() -> None:
    LOG.parent.mkdir(parents=True, exist_ok=True)
    LOG.touch(0o640)


def _start_unit() -> None:
    run("systemctl", "daemon-reload")
    try:
        run("systemctl", "enable", "--now", NAME)
    except RequestError as error:
        raise RequestError(f"{error.message} (`journalctl -u {USER}` has the daemon's log)") from None


def _start_process() -> None:
    prefix = _as_user()
    # systemd gives a directory's contents to the unit's user only if the directory itself belongs to another one.
    owner = USER if prefix else "root"
    for directory, mode in (SYSTEM_DATA, 0o700), (SYSTEM_SOCKET.parent, 0o755):
        if not directory.exists():
            directory.mkdir(parents=True)
            directory.chmod(mode)
        give(directory, owner)
    paths = ("--config", str(CONFIG), "--data-dir", str(SYSTEM_DATA), "--socket", str(SYSTEM_SOCKET))
    with LOG.open("ab") as log:
        command = [*prefix, *program(), "launch", *paths]
        daemon = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd="/", start_new_session=True
        )
    _wait("start", lambda: daemon.poll() is not None or daemon_process() is not None)
    if daemon.returncode is not None:
        last = LOG.read_text(errors="replace").strip().rpartition("\n")[2].removeprefix("ringipam: ")
        raise RequestError(f"the daemon did not start: {last}")


def _as_user() -> list[str]:
    """Return the prefix that runs a program as the unit would, or none if that user is missing or cannot run it."""
    prefix = ["setpriv", f"--reuid={USER}", f"--regid={USER}", "--init-groups", "--no-new-privs"]
    prefix += [f"--inh-caps={CAPABILITIES}", f"--ambient-caps={CAPABILITIES}"]
    with suppress(RequestError):
        # The shell has no more rights than the user, unlike `setpriv` when it looks for the program.
        script = f'test -r {CONFIG} && (test ! -e {PASSWORD} || test -r {PASSWORD}) && exec "$0" "$@"'
        run(*prefix, "sh", "-c", script, *program(), "--version")
        return prefix
    return []


def give(path: Path, user: str) -> None:
    """Give a file, or a directory with its contents, to a user. Links inside it are not followed."""
    entry = pwd.getpwnam(user)
    os.chown(path, entry.pw_uid, entry.pw_gid)
    if path.is_dir():
        for _, directories, names, descriptor in os.fwalk(path.resolve()):
            for name in (*directories, *names):
                os.chown(name, entry.pw_uid, entry.pw_gid, dir_fd=descriptor, follow_symlinks=False)


def stop() -> None:
    """Stop the daemon, and wait until it has closed its data."""
    if has_systemd() and any(path.exists() for path in (UNIT, *PACKAGED)):
        run("systemctl", "disable", "--now", NAME)
    if process := daemon_process():
        with suppress(ProcessLookupError):
            os.kill(process, signal.SIGTERM)
    _wait("stop", _data_is_free)


def _data_is_free() -> bool:
    """A daemon locks both, as somebody may delete the file, and not every file system locks directories."""
    return not (_is_locked(SYSTEM_DATA / LOCK) or _is_locked(SYSTEM_DATA))


def _is_locked(path: Path) -> bool:
    try:
        with ExitStack() as opened:
            lock = os.open(path, os.O_RDONLY)
            opened.callback(os.close, lock)
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except OSError:
        if path.is_file():
            raise
    return False


def _wait(verb: str, is_done: Callable[[], bool]) -> None:
    end_s = time.monotonic() + COMMAND_S
    while not is_done():
        if time.monotonic() > end_s:
            raise RequestTimeoutError(f"the daemon did not {verb} within {COMMAND_S:.0f} s")
        time.sleep(LOOK_S)


def run(name: str, *arguments: str) -> str:
    """Run a program, and return its output. Raises RequestError."""
    command = [find_program(name) or name, *arguments]
    try:
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, cwd="/", timeout=COMMAND_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise RequestError(f"cannot run {name}: {getattr(error, 'strerror', 'it does not end')}") from None
    if done.returncode:
        raise RequestError(f"`{name} {' '.join(arguments)}` failed: {done.stderr.decode(errors='replace').strip()}")
    return done.stdout.decode(errors="replace")
