"""Gives Docker's default bridge a leased block and our DNS server, and takes them away again.

Docker issues the addresses inside the block, and asks nobody. So the lease must outlast the bridge (safety.md S42):

    connect:     lease the block ──▶ write daemon.json ──▶ the operator restarts Docker
    disconnect:  write another `bip` ──▶ no interface has the block any more ──▶ release it

Without `bip`, Docker takes the subnet that it had last, even if its bridge was deleted. So the key can go only
once Docker has run with another subnet. `restore_file` is the first step of a disconnect alone, and needs no daemon.

An interrupted command leaves at most a lease that Docker does not use, and either command can be repeated.
"""

import json
import os
import stat
import sys
from argparse import Namespace
from contextlib import suppress
from functools import partial
from ipaddress import ip_address
from pathlib import Path
from typing import NamedTuple

import msgspec

from ringipam import Client
from ringipam.client.address import daemon_address
from ringipam.errors import NotFoundError, RequestError, RingIpamError
from ringipam.features.dns import dockerd, firewall, resolvers
from ringipam.features.dns.docker_networks import cut_off, networks_at
from ringipam.features.dns.docker_note import NOTE, Note, read_note
from ringipam.features.dns.docker_servers import Choice, Facts, choose
from ringipam.features.dns.dockerd import Settings, bridge_of, copy_of, read_settings
from ringipam.features.dns.resolvers import PORT
from ringipam.features.dns.starting import await_start
from ringipam.kernel.addresses import addresses
from ringipam.kernel.links import index_of
from ringipam.kernel.netlink import Netlink
from ringipam.model.address import Cidr, address_text, block_length, enclosing, family_of, parse_cidr, parse_interface
from ringipam.model.closed import open_ranges
from ringipam.model.config import DNS_ADDRESS, Config
from ringipam.model.docker import DEFAULT_BRIDGE
from ringipam.model.hostport import parse_endpoint
from ringipam.model.lease import BLOCK, RETURNED_BY, Lease, with_helpers
from ringipam.model.locations import SYSTEM_DATA
from ringipam.model.times import TIMEOUT_S
from ringipam.node.store.files import replace_file, reporting
from ringipam.node.store.inspection import inspect
from ringipam.results import NamesDict
from ringipam.terminal.arguments import confirm, require_yes
from ringipam.terminal.output import print_answer, warn
from ringipam.terminal.progress import waits_for_daemon

LISTS = "dns", "dns-search"
KEYS = "bip", *LISTS
OF_THE_BRIDGE = "bip", "bridge", "fixed-cidr", "default-gateway"
"""The settings with which an operator has chosen the addresses of the default bridge."""
RESTART = "restart Docker, which stops its containers: systemctl restart docker"
RESTART_LIVE = "stop all containers, as live-restore would keep the old bridge. Then: systemctl restart docker"
KEEP_BIP = "keep bip there until Docker has started with it, or Docker returns to its old block"
FORMER = "ringipam.former-bip"
"""The label of the lease with the address that the bridge had before."""


class _Block(NamedTuple):
    """The block that the bridge is to have."""

    is_in_file: bool
    """Whether `bip` names it already."""
    kept: Cidr | None
    """None if a new block is needed."""
    length: int


class _Plan(NamedTuple):
    """What `connect` is going to do."""

    path: Path
    before: Settings
    after: Settings
    """Its `bip` only describes a block that is not in the file yet."""
    block: _Block
    is_connected: bool
    note: Note
    choice: Choice
    cut_off_networks: list[str]
    warnings: list[str]


def connect(options: Namespace) -> None:
    with _daemon(options, "connect-docker") as daemon:
        served = daemon.dns_names(limit=1, own=True)
        server, domain = _server(served)
        daemon.prime(options.timeout)
        plan = _plan_connection(daemon, options, served, server, domain)
        _confirm_plan(options, plan)
        after = plan.after if options.dry_run else _carry_out(daemon, options, plan)
    _print_connection(options, plan, after)


def _plan_connection(daemon: Client, options: Namespace, served: NamesDict, server: str, domain: str) -> _Plan:
    """Changes nothing. Raises RequestError if Docker cannot be connected."""
    flags = dockerd.flags()
    path = _path(flags)
    before = read_settings(path)
    block = _plan_block(daemon, options.block, path, before, flags)

    listed = before.get("dns") or ()
    others = [host for host in listed if host != server]
    is_connected = block.is_in_file or (copy_of(path).exists() and server in listed)
    note = read_note(path) if is_connected else None
    if note is None:
        note = Note(str(path), others)
    facts = _facts(served, server, note, others if is_connected else [])
    choice = _choose_servers(facts, note, others, options.second_server)

    warnings = choice.warnings + _lacking_names(served, daemon) + _hidden(note)
    after = before | {
        "bip": before["bip"] if block.is_in_file else f"(a new /{block.length} of the cluster)",
        "dns": choice.servers,
        "dns-search": _first(domain, before.get("dns-search") or resolvers.search_domains()),
    }
    return _Plan(path, before, after, block, is_connected, note, choice, list(facts.networks), warnings)


def _plan_block(
    daemon: Client, wanted_length: int | None, path: Path, before: Settings, flags: dict[str, tuple[str, str]]
) -> _Block:
    """Raises RequestError if the operator has configured the bridge, or wants another length for its block."""
    in_file = bridge_of(before) if copy_of(path).exists() else None
    if in_file is not None and not any(cidr.range.covers(in_file.range) for cidr in _ranges(daemon)):
        in_file = None
    leases = _leases(daemon)
    is_leaving = bool(leases and not in_file)  # a `disconnect-docker` is unfinished
    is_ours = in_file or (is_leaving and before.get("bip") == _unused_bip(_ranges(daemon), leases))
    of_the_operator = (before | {"bip": None}) if is_ours else before
    _check_free(path, of_the_operator, flags)
    # An interrupted command, or a Docker that has not let go, has left a lease.
    kept = in_file or next((lease.block for lease in leases), None)
    if kept is None:
        return _Block(is_in_file=False, kept=None, length=wanted_length or _usual_length(daemon))
    if wanted_length not in (None, kept.prefix_len):
        raise RequestError(f"Docker has {kept} already: to change that, first run `ringipam dns disconnect-docker`")
    return _Block(is_in_file=in_file is not None, kept=kept, length=kept.prefix_len)


def _choose_servers(facts: Facts, note: Note, others: list[str], wants_second: bool | None) -> Choice:
    """Choose Docker's name servers, and put the operator's wishes into `note`, which is not written yet."""
    if wants_second is not None:
        note.wants_second = None if wants_second else False
    choice = choose(facts, wants_second=wants_second or note.wants_second)
    known = {*choice.servers, *note.former, *note.copied, *(server.host for server in resolvers.of_the_host())}
    note.former += [host for host in others if host not in known]  # the operator has added them since
    return choice


def _confirm_plan(options: Namespace, plan: _Plan) -> None:
    """Show the warnings and the change, and ask the operator."""
    changes_file = plan.after != plan.before
    if changes_file and not options.dry_run:
        require_yes(options, "change it")
    if not options.json:
        for text in plan.warnings:
            warn(f"warning: {text}")
        print(plan.choice.note, flush=True)
    if changes_file:
        _confirm(options, plan.path, plan.before, plan.after)


def _carry_out(daemon: Client, options: Namespace, plan: _Plan) -> Settings:
    """Lease the block, and only then write the note and Docker's file. Returns the settings in that file."""
    leased = _lease(daemon, options, plan.block.length, plan.block.kept)
    after = dict(plan.after)
    if not plan.block.is_in_file:
        after["bip"] = f"{address_text(leased.start + 1)}/{leased.prefix_len}"
    note = plan.note
    added = (value for key in LISTS for value in after[key] if value not in (plan.before.get(key) or ()))
    note.copied = sorted({*note.copied, *added})
    has_second_server = len(plan.choice.servers) > 1
    note.networks = plan.cut_off_networks if has_second_server else []
    _write_note(note)
    if after != plan.before:
        _write(plan.path, after, keeps_copy=not plan.is_connected)
    return after


def _print_connection(options: Namespace, plan: _Plan, after: Settings) -> None:
    is_changed = after != plan.before and not options.dry_run
    if is_changed:
        step = _restart_step(after)
        lines = [f"wrote {plan.path}: bip is {after['bip']}", f"next: {step}"]
    else:
        step = None
        lines = [f"nothing was changed: bip is {after['bip']}"]
    result = {"file": str(plan.path), "changed": is_changed, **{key: after[key] for key in KEYS}, "next": step}
    result |= {"note": plan.choice.note, "warnings": plan.warnings}
    print_answer(options, result, *lines)


def _restart_step(settings: Settings) -> str:
    return RESTART_LIVE if settings.get("live-restore") else RESTART


def _facts(served: NamesDict, server: str, note: Note, listed: list[str]) -> Facts:
    networks = networks_at(Path(served["docker_api"] or Config.docker_api))
    former = [host for host in note.former if host != server]
    only_local = served["only_local_servers"]
    return Facts(server, former, listed, cut_off(networks or ()), firewall.warnings(server), only_local)


def _lacking_names(served: NamesDict, daemon: Client) -> list[str]:
    """Return why the containers will have no names, if they will not."""
    if (api := served["docker_api"]) is None:
        return [dockerd.NO_API]
    warnings = daemon.status()["warnings"]
    return [warning for warning in warnings if warning.startswith("DNS lacks") and api in warning]


def _hidden(note: Note) -> list[str]:
    if not note.former or not NOTE.parent.exists() or NOTE.parent.stat().st_mode & stat.S_IXOTH:
        return []
    return [
        f"only root may enter {NOTE.parent}, so the service does not learn that Docker had the name server"
        f" {note.former[0]}: run `chmod o+x {NOTE.parent}`, or give the daemon --dns-upstream"
    ]


def _check_free(path: Path, settings: Settings, flags: dict[str, tuple[str, str]]) -> None:
    """Raise RequestError if the operator has configured the bridge, or a flag has one of our keys."""
    for key in OF_THE_BRIDGE:
        if settings.get(key):
            raise RequestError(f"{path} sets {key}, so the default bridge stays as it is: first remove that setting")
    for flag in ("-b", *(f"--{key}" for key in (*OF_THE_BRIDGE, *KEYS))):
        if flag in flags:  # Docker does not start with a setting that is both a flag and in the file
            raise RequestError(f"{flags[flag][1]} sets {flag}: first remove that flag, and restart Docker")


def _lease(daemon: Client, options: Namespace, length: int, block: Cidr | None) -> Cidr:
    labels = {RETURNED_BY: "ringipam dns disconnect-docker"}
    former = bridge_of({"bip": _bridge_address()})
    if former and not any(cidr.range.intersect(former.range) for cidr in _ranges(daemon)):
        labels[FORMER] = _bridge_address()
    try:
        lease = daemon.allocate(DEFAULT_BRIDGE, str(block) if block else None, options.timeout, labels, block=length)
        leased = with_helpers([lease])[0].block
    except RingIpamError as error:
        if block is None:
            raise
        raise RequestError(
            f"{block} cannot be leased again ({error.message}): see `ringipam status`, or run `ringipam dns"
            " disconnect-docker`, and connect Docker anew"
        ) from None
    if leased.family != 4:
        raise RequestError(
            "this host's --subnet is IPv6, and the bridge needs IPv4: run `ringipam dns disconnect-docker`"
        )
    return leased


def disconnect(options: Namespace) -> None:
    with _daemon(options, "disconnect-docker") as daemon:
        path = _path(dockerd.flags())
        before = read_settings(path)
        leases = _leases(daemon)
        copy = copy_of(path)
        if not leases and not copy.exists():
            raise NotFoundError("Docker's default bridge is not connected", already_done=True)
        ours = [lease.block for lease in leases]
        if copy.exists():
            ours += _ranges(daemon)
        served = daemon.dns_names(limit=1, own=True)
        server = parse_endpoint(served["server"])[0] if served["server"] else DNS_ADDRESS
        domain = served["domain"] or Config.dns_domain
        after = _without_our_server(before, read_settings(copy), read_note(path), {server, domain})
        block = bridge_of(before)
        former = _unused_bip(ours, leases)
        must_move = block is None or any(cidr.range.intersect(block.range) for cidr in ours)
        if must_move:
            after["bip"] = former
        elif before["bip"] == former == _bridge_address() and dockerd.running():
            del after["bip"]  # Docker has moved, and stays there by itself
        if after != before:
            _confirm(options, path, before, after)
        released = []
        if not options.dry_run:
            if after != before:
                _write(path, after, keeps_copy=False)
            released = [_release(daemon, lease, has_moved_now=must_move) for lease in leases]
            _forget_connection(path)
    is_changed = after != before and not options.dry_run
    steps = []
    if is_changed:
        steps.append(f"wrote {path}")
    steps += [f"released {subnet}" for subnet in released]
    if is_changed and "bip" in after and after["bip"] == former:
        steps.append(KEEP_BIP)
    result = {"file": str(path), "changed": is_changed or bool(released), "released": released}
    print_answer(options, result, *(steps or ["nothing was changed"]))


def restore_file(options: Namespace) -> None:
    """Give Docker its former name servers and another `bip`. The block stays leased, as Docker may still use it."""
    _require_root("disconnect-docker")
    if (note := read_note()) is None:
        raise NotFoundError("Docker's default bridge is not connected", already_done=True)
    path = Path(note.file)
    before = read_settings(path)
    ours = {DNS_ADDRESS, Config.dns_domain, *note.copied}  # the note has the values of --dns-listen and --dns-domain
    after = _without_our_server(before, read_settings(copy_of(path)), note, ours)
    block = bridge_of(before)
    ranges, leases = _known_ranges_and_leases(options.socket)
    if block is not None and not ranges:  # nothing shows that the block is not the cluster's
        ranges = [block]
    taken = [*ranges, *(lease.block for lease in leases)]
    if block is None or any(cidr.range.intersect(block.range) for cidr in taken):
        after["bip"] = _unused_bip(taken, leases)
    if after != before:
        _confirm(options, path, before, after)
    is_changed = after != before and not options.dry_run
    result = {"file": str(path), "changed": is_changed, "released": [], "next": None}
    if options.dry_run:
        print_answer(options, result, "nothing was changed")
        return
    if is_changed:
        _write(path, after, keeps_copy=False)
    _forget_connection(path)
    state = f"restored {path}" if is_changed else f"{path} is restored already"
    step = _restart_step(after)  # Docker may not have read the file yet
    print_answer(options, result | {"next": step}, state, KEEP_BIP, f"next: {step}")


def _known_ranges_and_leases(socket: str | None) -> tuple[list[Cidr], list[Lease]]:
    """Return the ring's ranges and the bridge's leases, from the daemon or else from its data. Both may be gone."""
    with suppress(RingIpamError), Client(_own_socket(socket)) as daemon:
        return _ranges(daemon), _leases(daemon)
    with suppress(RingIpamError):
        stored = inspect(SYSTEM_DATA).stored
        leases = [lease for lease in stored.leases.values() if lease.id == DEFAULT_BRIDGE and lease.class_ == BLOCK]
        return list(stored.cidrs), leases
    return [], []


def _forget_connection(path: Path) -> None:
    with reporting(f"cannot remove {copy_of(path)}"):
        copy_of(path).unlink(missing_ok=True)
        NOTE.unlink(missing_ok=True)


def _bridge_address() -> str:
    """Return the IPv4 address of Docker's bridge, as for `bip`; "" if it has none."""
    with suppress(OSError), Netlink() as netlink:
        device = index_of(netlink, "docker0")
        for interface in addresses(netlink):
            if interface.device == device and family_of(interface.address) == 4:
                return f"{address_text(interface.address)}/{interface.prefix_len}"
    return ""


def _unused_bip(ours: list[Cidr], leases: list[Lease]) -> str:
    """Return the bridge's former subnet, or a usual subnet of Docker, that neither the cluster nor an interface has.

    Docker gives the former subnet to its next network, and would then not start with it.
    """
    with Netlink() as netlink:
        there = [interface.network[0] for interface in addresses(netlink)]
    usual = (f"172.{number}.0.1/16" for number in range(17, 32))
    for bip in (*(lease.labels[FORMER] for lease in leases if FORMER in lease.labels), *usual):
        block = enclosing(*parse_interface(bip)).range
        taken = ours if bip == _bridge_address() else [*ours, *there]
        if not any(cidr.range.intersect(block) for cidr in taken):
            return bip
    raise RequestError(
        "all usual subnets of Docker are in use: set bip to a free one yourself, and repeat this command"
    )


def _without_our_server(settings: Settings, former: Settings, note: Note | None, ours: set[str]) -> Settings:
    """Return the settings with the former lists. `ours` has our server and domain. Later additions stay."""
    after = dict(settings)
    for key, of_the_host in (
        ("dns", [server.host for server in resolvers.of_the_host()]),
        ("dns-search", resolvers.all_search_domains()),
    ):
        earlier = list(former.get(key) or ())
        if note and key == "dns":
            earlier += note.former
        if ours.intersection(after.get(key) or ()):
            copied = set(ours)
            if note:
                copied.update(note.copied)
            if not former.get(key):
                copied.update(of_the_host)
            added_since = [value for value in after[key] if value not in copied]
            after[key] = list(dict.fromkeys(earlier + added_since))
            if not after[key] and key not in former:
                del after[key]
    return after


def _release(daemon: Client, lease: Lease, *, has_moved_now: bool) -> str:
    """Release a block while the file names another one. A Docker that is starting may have read the old file."""
    with Netlink() as netlink:
        is_up = any(interface.address in lease.span for interface in addresses(netlink))
    if is_up or (has_moved_now and dockerd.running()):
        step = "stop all containers, restart Docker, and" if is_up else "wait until Docker has started, and"
        raise RequestError(
            f"Docker's file no longer names {lease.subnet}, but Docker may still use it, so its lease stays: {step}"
            " repeat this command"
        )
    with suppress(NotFoundError):
        daemon.release(lease.id, lease=lease.lease)
    return str(lease.subnet)


# ── the daemon ───────────────────────────────────────────────────────────────────────────────────


def _require_root(action: str) -> None:
    if os.geteuid() != 0:
        raise RequestError(f"only root can do this: run `sudo ringipam dns {action}`")


def _own_socket(given: str | None) -> Path:
    if (path := daemon_address(given).path) is None:
        raise RequestError("the block must be one of this host: give the unix socket of its daemon with --socket")
    return Path(path)


def _daemon(options: Namespace, action: str) -> Client:
    _require_root(action)
    path = _own_socket(options.socket)
    await_start(path, getattr(options, "timeout", None) or TIMEOUT_S)
    waits_for_daemon(partial(Client, path), DEFAULT_BRIDGE)
    return Client(path)


def _server(found: NamesDict) -> tuple[str, str]:
    """Return the address and the domain of the DNS server."""
    if found["domain"] is None or found["server"] is None:
        raise RequestError("this host's daemon serves no DNS: run `ringipam setup --dns`, or start it with --dns")
    address, port = parse_endpoint(found["server"])
    if port != PORT or ip_address(address).is_loopback or ip_address(address).version != 4:
        raise RequestError(f"containers cannot use a DNS server at {found['server']}: restart without --dns-listen")
    return address, found["domain"]


def _ranges(daemon: Client) -> list[Cidr]:
    return [parse_cidr(shown["range"]) for shown in daemon.status()["ranges"]]


def _usual_length(daemon: Client) -> int:
    if not (ranges := [cidr for cidr in open_ranges(daemon.status()["ranges"]) if cidr.family == 4]):
        raise RequestError("this host knows no IPv4 range, which the default bridge needs: see `ringipam status`")
    return block_length(max(ranges, key=lambda cidr: cidr.size))


def _leases(daemon: Client) -> list[Lease]:
    return [lease for lease in with_helpers(daemon.lookup(DEFAULT_BRIDGE)) if lease.class_ == BLOCK]


# ── the file ─────────────────────────────────────────────────────────────────────────────────────


def _path(flags: dict[str, tuple[str, str]]) -> Path:
    named, where = flags.get("--config-file", (str(dockerd.CONFIG), ""))
    if not named.startswith("/") or "$" in named:
        raise RequestError(f"{where} sets --config-file, and it is not clear to which file")
    return Path(named)


def _first(ours: str, others: list[str]) -> list[str]:
    return list(dict.fromkeys([ours, *(domain for domain in others if domain != ".")]))  # "." means no search domain


def _confirm(options: Namespace, path: Path, before: Settings, after: Settings) -> None:
    lines = [f"the change of {path}:"]
    for key in KEYS:
        if before.get(key) != after.get(key):
            for sign, settings in ("-", before), ("+", after):
                if key in settings:
                    lines.append(f'  {sign} "{key}": {json.dumps(settings[key])}')
    if not (options.json and (options.yes or options.dry_run)):
        print("\n".join(lines), file=sys.stderr if options.json else sys.stdout, flush=True)
    if not options.dry_run:
        confirm(options, "change it")


def _write_note(note: Note) -> None:
    with reporting(f"cannot write {NOTE}"):
        NOTE.parent.mkdir(parents=True, exist_ok=True)
        replace_file(NOTE, msgspec.json.encode(note) + b"\n", 0o644)


def _write(path: Path, settings: Settings, *, keeps_copy: bool) -> None:
    """The file keeps its mode and owner, as it can have the password of a proxy. A link to it stays a link."""
    with reporting(f"cannot write {path}"):
        target = path.resolve()
        target.parent.mkdir(parents=True, exist_ok=True)
        there = target.stat() if target.exists() else None
        mode = there.st_mode & 0o777 if there else 0o644
        if keeps_copy:
            replace_file(copy_of(path), target.read_bytes() if there else b"{}\n", mode)
        replace_file(target, (json.dumps(settings, indent=2) + "\n").encode(), mode)
        if there:
            os.chown(target, there.st_uid, there.st_gid)
