"""`uninstall`: leaves the ring, stops the daemon, and removes what the record of `setup` names."""

import shutil
from argparse import Namespace
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from ringipam import Client
from ringipam.errors import NotFoundError, RequestError, RequestTimeoutError, RingIpamError
from ringipam.features import FEATURES
from ringipam.features.setup import podman_api, routers, service, tunnels
from ringipam.features.setup.connections import disconnections
from ringipam.features.setup.dialogue import Dialogue
from ringipam.features.setup.files import (
    CONFIG,
    DIRECTORY,
    PASSWORD,
    RECORD,
    Record,
    Step,
    alone_as_root,
    digest,
    has_left,
)
from ringipam.features.setup.obstacles import Obstacles
from ringipam.kernel.addresses import SPARE, present_addresses
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import routes
from ringipam.model.address import Cidr, address_text, parse_cidr
from ringipam.model.lease import CONTAINER, GROUP, SETUP, Lease, is_tunnel_address, with_helpers
from ringipam.model.locations import DATABASE, DHCP_NOTE, SYSTEM_DATA, SYSTEM_SOCKET
from ringipam.model.peers import GONE
from ringipam.node.store.inspection import inspect
from ringipam.terminal import foreign
from ringipam.terminal.arguments import require_yes
from ringipam.terminal.output import print_answer
from ringipam.terminal.progress import waits_for_daemon
from ringipam.terminal.unit import program

LEAVE = "leave the ring"


def uninstall(options: Namespace) -> None:
    with alone_as_root("uninstall"):
        if not options.dry_run:
            require_yes(options, "uninstall this host")
        dialogue = Dialogue(options)
        record = Record.read()
        steps: list[Step] = []
        kept: list[Path] = []
        if record != Record():
            is_edited = CONFIG.exists() and digest(CONFIG.read_bytes()) != record.config_sha256
            keeps_config = is_edited or (record.has_settings and not options.delete_data)
            if keeps_config:
                kept += [path for path in (CONFIG, PASSWORD) if path.exists()]
            elif PASSWORD.exists() and "password" not in record.made:
                kept.append(PASSWORD)
            if SYSTEM_DATA.exists() and not options.delete_data:
                kept.append(SYSTEM_DATA)
            leases = _known_leases()
            obstacles = Obstacles()
            obstacles.look_for_blocks(leases)
            steps = [*_departure(options, dialogue, obstacles)]
            is_leaving = any(step.text == LEAVE for step in steps)
            remaining = [] if is_leaving or options.drop_leases else leases
            steps += podman_api.closing(record)
            steps += [*disconnections(record, dialogue, remaining, kept), *routers.resets(record, dialogue)]
            steps += [*tunnels.resets(), *_removals(record, kept)]
        elif options.delete_data and (SYSTEM_DATA / DATABASE).exists():
            if service.daemon_process() is None and has_left(inspect(SYSTEM_DATA).stored):
                steps = [Step(f"delete the data in {SYSTEM_DATA}", _delete_data)]
            else:
                kept = [SYSTEM_DATA]
                dialogue.warn([f"{SYSTEM_DATA} may have leases that are in use: if it has none, delete it yourself"])
        dialogue.carry_out(steps)
        result = {
            "dry_run": options.dry_run,
            "changed": bool(steps),
            "steps": [step.text for step in steps],
            "kept": list(map(str, kept)),
            "warnings": dialogue.warnings,
        }
        nothing = [] if steps else ["nothing to remove: `ringipam setup` has made nothing on this host"]
        print_answer(options, result, *nothing, *(f"kept: {path}" for path in kept))


def _known_leases() -> list[Lease]:
    """Return the leases of this host, also while its daemon is down."""
    if service.daemon_process() is not None:
        with Client(SYSTEM_SOCKET) as daemon:
            return with_helpers(daemon.leases())
    with suppress(RingIpamError):  # the data is missing or damaged
        return list(inspect(SYSTEM_DATA).stored.leases.values())
    return []


class _Standing(NamedTuple):
    """What this host is to its ring, and what may still depend on it."""

    is_member: bool
    may_have_leases: bool
    cannot_leave: str = ""
    has_last_users: bool = False
    by_routes: Sequence[Lease] = ()
    managed: Sequence[Cidr] = ()


def _standing_with_daemon(options: Namespace) -> _Standing:
    with Client(SYSTEM_SOCKET) as daemon:
        waits_for_daemon(partial(Client, SYSTEM_SOCKET))
        status = daemon.status()
        peers = daemon.peers()["peers"]
        leases = with_helpers(daemon.leases())
        is_last = not any(peer["state"] == "alive" and peer["linked"] for peer in peers)  # their data may be gone
        last_known = []
        if is_last and options.delete_data:
            last_known = with_helpers(daemon.leases(cluster=status["state"] != "left"))
    has_others = any(peer["state"] not in GONE for peer in peers)
    is_member = bool(status["cluster"]) and has_others and status["state"] != "left"
    cannot_leave = ""
    if is_member and status["state"] == "fenced" and not options.no_leave:
        cannot_leave = f"a fenced host cannot leave, so mend that first, or give --no-leave: {status['reason']}"
    return _Standing(
        is_member=is_member,
        may_have_leases=status["leases"] > sum(map(_has_no_user, leases)),
        cannot_leave=cannot_leave,
        # `status` does not count users, machines and devices, which outlive every host but the last.
        has_last_users=any(lease.class_ != GROUP and not _has_no_user(lease) for lease in last_known),
        by_routes=[lease for lease in leases if lease.ticket],
        managed=[parse_cidr(shown["range"]) for shown in status["ranges"]],
    )


def _standing_without_daemon(options: Namespace) -> _Standing:
    has_data = (SYSTEM_DATA / DATABASE).exists()
    cannot_leave = ""
    if has_data and not options.no_leave:
        cannot_leave = (
            "the daemon is not running, so this host cannot leave its ring: start it with `ringipam setup`, or give"
            " --no-leave"
        )
    return _Standing(is_member=has_data, may_have_leases=has_data, cannot_leave=cannot_leave)


def _departure(options: Namespace, dialogue: Dialogue, obstacles: Obstacles) -> Iterator[Step]:
    """Yield the steps that end this host's part in the ring. Raises RequestError if they would not be safe."""
    is_running = service.daemon_process() is not None
    standing = _standing_with_daemon(options) if is_running else _standing_without_daemon(options)
    is_member = standing.is_member
    may_have_leases = standing.may_have_leases or _has_routed_holders(standing.managed)
    leaves = is_member and not options.no_leave and _wants_to_leave(options, dialogue, obstacles, standing.cannot_leave)
    if leaves:
        is_member = may_have_leases = False  # otherwise the step fails
        yield Step(LEAVE, partial(_leave, options))
    elif standing.by_routes and options.drop_leases:  # with the data, their tickets would come back
        yield Step("release the addresses that are unique by routes", partial(_release, standing.by_routes))
    may_have_leases = may_have_leases and not options.drop_leases
    if options.delete_data and (may_have_leases or (standing.has_last_users and not options.drop_leases)):
        obstacles.add(
            f"containers, users, machines or devices may still use addresses that only {SYSTEM_DATA} knows of: once"
            " none does, give --drop-leases"
        )
    obstacles.check()
    if not leaves:
        dialogue.warn(_what_stays(is_member=is_member))
    yield Step("stop the daemon", service.stop)
    if not (is_member or may_have_leases) and "routes" in FEATURES:
        yield Step("remove the routes and firewall rules of ringipam", partial(_remove_routes, dialogue))


def _wants_to_leave(options: Namespace, dialogue: Dialogue, obstacles: Obstacles, cannot_leave: str) -> bool:
    """Ask the user, and add what keeps this member from leaving to `obstacles`."""
    if cannot_leave:
        obstacles.add(cannot_leave)
        return True
    question = "Leave the ring first, and give this host's ranges to the others"
    if dialogue.can_ask and not dialogue.agrees(question, default=True):
        return False
    with Client(SYSTEM_SOCKET) as daemon:
        obstacles.look_before_leaving(daemon, drop_leases=options.drop_leases)
        dialogue.warn(foreign.notices(daemon))
    return True


def _has_no_user(lease: Lease) -> bool:
    """Whether nothing uses the address once the daemon and its tunnel are gone."""
    return lease.id == SETUP or is_tunnel_address(lease)


def _what_stays(*, is_member: bool) -> Iterator[str]:
    """Yield the warnings for a host that does not leave. Its removal frees all of its addresses."""
    if is_member:
        yield (
            "this host stays in its ring. If it never returns, check that nothing here uses an address of the ring."
            " Then run `ringipam remove-peer` on another host"
        )
    with Netlink() as netlink:
        spares = [
            address_text(present.interface.address) for present in present_addresses(netlink) if present.tag == SPARE
        ]
    if spares:
        yield f"these spare addresses stay on their interfaces until you delete them or reboot: {', '.join(spares)}"
    with suppress(FileNotFoundError):
        entries = (SYSTEM_DATA / DHCP_NOTE).read_text(errors="replace").replace("\0", "")
        ends_with_daemon = entries == str(SYSTEM_SOCKET.with_suffix(".dhcp")) and service.daemon_process() is not None
        if entries and not ends_with_daemon:
            yield (
                f"a dnsmasq that reads {entries} goes on to offer the addresses of machines: before this host is"
                " removed, stop it and delete the files ringipam-* there"
            )


def _has_routed_holders(managed: Sequence[Cidr]) -> bool:
    """Whether this host publishes addresses outside the ranges. Their leases may be lost."""
    with Netlink() as netlink:
        own = [route.destination for route in routes(netlink) if route.destination.size == 1 and not route.device]
    return any(all(prefix.start not in cidr.range for cidr in managed) for prefix in own)


def _release(leases: Sequence[Lease]) -> None:
    with Client(SYSTEM_SOCKET) as daemon:
        for lease in leases:
            with suppress(NotFoundError):
                daemon.release(lease.id, lease=lease.lease)


def _leave(options: Namespace) -> None:
    waits_for_daemon(partial(Client, SYSTEM_SOCKET))
    with Client(SYSTEM_SOCKET) as daemon:
        leases = with_helpers(daemon.leases())
        has_containers = any(lease.class_ == CONTAINER and not _has_no_user(lease) for lease in leases)
        first = (
            [] if has_containers else [lease for lease in leases if lease.id == SETUP]
        )  # `leave` refuses, or drops all
        _release(first)
        try:
            daemon.leave(options.drop_leases, options.timeout)
        except RingIpamError as error:
            if not isinstance(error, RequestTimeoutError):
                for lease in first:
                    with suppress(RingIpamError):
                        daemon.claim(SETUP, lease.interface)
            raise RequestError(f"nothing was removed, as this host has not left the ring: {error.message}") from None


def _remove_routes(dialogue: Dialogue) -> None:
    try:
        service.run(*program(), "routes", "--remove", "--socket", str(SYSTEM_SOCKET))
    except RequestError as error:  # for example in a container, where the daemon could not make any
        dialogue.warn([error.message])


def _removals(record: Record, kept: list[Path]) -> Iterator[Step]:
    if "unit" in record.made and service.UNIT.exists():
        yield Step(f"remove {service.UNIT}", _remove_unit)
    elif any(Path(name).is_relative_to(service.UNIT.parent) for name in record.files) and service.has_systemd():
        yield Step("reload the units of systemd", partial(service.run, "systemctl", "daemon-reload"))
    for thing, path in ("config", CONFIG), ("password", PASSWORD), ("log", service.LOG):
        if thing in record.made and path.exists() and path not in kept:
            yield Step(f"remove {path}", path.unlink)
    if SYSTEM_DATA.exists() and SYSTEM_DATA not in kept:
        yield Step(f"delete the data in {SYSTEM_DATA}", _delete_data)
    # A package that was installed since then needs the user.
    if "user" in record.made and service.has_user() and not any(path.exists() for path in service.PACKAGED):
        yield Step(f"remove the user {service.USER}", partial(_remove_user, kept))
    yield Step(f"remove {RECORD}", partial(_remove_record, record))


def _remove_unit() -> None:
    service.UNIT.unlink()
    if service.has_systemd():
        service.run("systemctl", "daemon-reload")


def _delete_data() -> None:
    for path in SYSTEM_DATA.iterdir():
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()
    with suppress(OSError):  # it is a mount point, or a link
        SYSTEM_DATA.rmdir()


def _remove_user(kept: list[Path]) -> None:
    for path in kept:  # the next new user may get the same number
        if path.owner() == service.USER:
            service.give(path, "root")
    service.run("userdel", service.USER)


def _remove_record(record: Record) -> None:
    RECORD.unlink()
    own = [DIRECTORY] if "directory" in record.made else []
    for directory in (*map(Path, reversed(record.directories)), SYSTEM_SOCKET.parent, *own):
        with suppress(OSError):  # it has other files
            directory.rmdir()
