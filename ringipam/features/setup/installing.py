"""`setup`: looks first, then makes what is missing, and gets an address. What exists is used, and never replaced."""

import os
import secrets
from argparse import Namespace
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

import tomli_w

from ringipam import Client
from ringipam.client.tunnels import tunnel_mtu
from ringipam.core import keys
from ringipam.core.durable import Stored
from ringipam.core.members.election import FOUNDED_ALONE
from ringipam.core.ring.intervals import difference
from ringipam.core.settings import name_of
from ringipam.errors import NotReadyError, RequestError, RequestTimeoutError, RingIpamError
from ringipam.features import FEATURES
from ringipam.features.setup import checks, greetings, paths, routers, service, trial, tunnels
from ringipam.features.setup.connections import Connections
from ringipam.features.setup.dialogue import Dialogue
from ringipam.features.setup.discovery import Discovery
from ringipam.features.setup.files import CONFIG, PASSWORD, Record, Step, alone_as_root, digest
from ringipam.features.setup.roles import Role, listed
from ringipam.kernel.routes import may_change_routes
from ringipam.model.address import Cidr, parse_range
from ringipam.model.config import Config
from ringipam.model.config_file import load_config
from ringipam.model.hostport import format_endpoint, parse_endpoint, peer_endpoint
from ringipam.model.lease import SETUP, Lease, with_helpers
from ringipam.model.locations import DATABASE, SYSTEM_DATA, SYSTEM_SOCKET
from ringipam.model.text import read_bytes, typed
from ringipam.node.store.files import replace_file
from ringipam.node.store.inspection import inspect
from ringipam.terminal.apart import kept_apart
from ringipam.terminal.arguments import require_yes
from ringipam.terminal.output import print_answer
from ringipam.terminal.paths import Path as TestedPath
from ringipam.terminal.paths import check_handshakes, check_paths
from ringipam.terminal.progress import waits_for_daemon

HEADER = """\
# Written by `ringipam setup`. The settings are the options of `ringipam launch`.
# After a change: systemctl restart ringipam
"""
PLANS = {
    "first": "this host begins a new ring for {}",
    "together": "this host forms a ring for {} when all named hosts agree, or joins theirs",
    "join": "this host joins the ring for {}",
}
PASSED_ON = "exclude", "subnet", "on_restart"
"""Options of `launch` that must hold from the first start on."""
NO_SYSTEMD = "systemd does not run here, so nothing restarts the daemon: run `ringipam setup` again after a reboot"
NO_TUNNELS = (
    "--tunnels was given, but the ring has no tunnels, so nothing between containers is encrypted: run"
    " `ringipam tunnels on`"
)
NO_ROUTES = "--tunnels does nothing, as this host runs with --routes off, or may not change routes"


def set_up(options: Namespace) -> None:
    with alone_as_root("setup"):
        if not options.dry_run:
            require_yes(options, "set up this host")
        _Setup(options).run()


class _Setup:
    def __init__(self, options: Namespace) -> None:
        self._options = options
        self._dialogue = Dialogue(options)
        self._record = Record.read()
        self._is_running = service.daemon_process() is not None
        self._steps: list[Step] = []
        self._given = {name: value for name in PASSED_ON if (value := getattr(options, name)) is not None}
        self._wants_tunnels: bool = options.tunnels

    def run(self) -> None:
        options, dialogue = self._options, self._dialogue
        self._check_options()
        lacks_address = self._is_running and not options.no_wait and not _has_address()
        if not self._is_running:
            self._steps += service.preparations(self._record)
        config, role, discovery = self._configured() if os.path.lexists(CONFIG) else self._new()
        dialogue.warn(checks.firewall_warnings("tcp"))
        is_prepared = self._wants_tunnels or self._is_in_tunnels()
        connections = self._plan_the_start(role, with_tunnels=is_prepared)
        dialogue.carry_out(self._steps)
        found: dict[str, object] = {"ranges": list(map(str, role.ranges)), "cluster": role.cluster or None}
        lines: list[str] = []
        tested: list[TestedPath] = []
        if options.no_wait and not options.dry_run:
            lines.append("the daemon runs. To wait for the ring and test it, run `ringipam setup` again")
        elif not options.dry_run:
            found, tested = self._test_the_ring(connections, is_prepared=is_prepared)
            lines += self._last_words(config, role, connections, str(found["address"]))
        result = {
            "dry_run": options.dry_run,
            "changed": bool(self._steps) or lacks_address,
            "steps": [step.text for step in self._steps],
            "name": config.name,
            "role": role.kind,
            "service": "systemd" if service.has_systemd() else "background",
            "address": None,
            "tunnels": None,
            **found,
            "connected": connections.connected,
            "hosts": discovery.hosts,
            "paths": [path._asdict() for path in tested],
            "warnings": dialogue.warnings,
        }
        print_answer(options, result, *lines)

    def _check_options(self) -> None:
        options = self._options
        if options.tunnels and "routes" not in FEATURES:
            raise RequestError("--tunnels needs the feature `routes`, which this installation lacks")
        if options.no_wait and (options.cni or options.docker_bridge):
            raise RequestError("--cni and --docker-bridge need the ring: give them to a `setup` without --no-wait")

    def _plan_the_start(self, role: Role, *, with_tunnels: bool) -> Connections:
        """Add the steps that connect the runtimes and start the daemon."""
        rights = self._for_tunnels() if with_tunnels else []
        connections = Connections(self._options, self._dialogue, self._record)
        if self._has_ipv6(role):
            self._steps += routers.protections(self._record)
        start = self._start(has_changes=connections.change_the_daemon or bool(rights))
        self._steps += [*rights, *connections.before_the_start, *start, *connections.after_the_start]
        return connections

    def _test_the_ring(
        self, connections: Connections, *, is_prepared: bool
    ) -> tuple[dict[str, object], list[TestedPath]]:
        """Get the first address, and test the ways to the other hosts. Returns facts for the result, and the tests."""
        options, dialogue = self._options, self._dialogue
        self._is_running = True
        with Client(SYSTEM_SOCKET) as daemon:
            lease = self._address(daemon)
        if (in_tunnels := self._is_in_tunnels()) and not is_prepared:
            self._follow_into_tunnels()
        with Client(SYSTEM_SOCKET) as daemon:
            if in_tunnels:
                tested = check_handshakes(daemon)
                status = daemon.status()
                connections.fit_into_tunnels()
            else:
                status = daemon.status()
                tested = check_paths(daemon, lease.at)
            apart = kept_apart(daemon)
        shown_elsewhere = {FOUNDED_ALONE, *(path.detail for path in tested)}
        dialogue.warn(text for text in status["warnings"] if text not in shown_elsewhere)
        if options.tunnels and not in_tunnels and not any("--tunnels" in text for text in status["warnings"]):
            dialogue.warn([NO_TUNNELS if status["routes"] != "off" else NO_ROUTES])
        paths.tell(dialogue, tested, in_tunnels=in_tunnels)
        for text in apart:
            dialogue.say(text)
        address = lease.interface
        ranges = [shown["range"] for shown in status["ranges"]]
        facts: dict[str, object] = {
            "ranges": ranges,
            "cluster": status["cluster"],
            "address": address,
            "tunnels": in_tunnels,
        }
        return facts, tested

    def _last_words(self, config: Config, role: Role, connections: Connections, address: str) -> list[str]:
        lines = list(connections.next_steps)
        if role.kind == "first":
            known_as = self._options.advertise or config.advertise or config.name
            there = f"run `ringipam setup {known_as}` there"
            lines.append(f"to add a host, {there}; it asks for the password in {PASSWORD} here")
        lines.append(f"{config.name} is ready. Its first address (`ringipam release {SETUP}` frees it): {address}")
        return lines

    def _has_ipv6(self, role: Role) -> bool:
        has_ring = self._is_running or (SYSTEM_DATA / DATABASE).exists()
        ranges = list(role.ranges)
        if has_ring:
            ranges += self._ranges_of_the_ring()
        return any(cidr.family == 6 for cidr in ranges)

    def _start(self, *, has_changes: bool) -> Iterator[Step]:
        if not self._is_running:
            if not service.has_systemd():
                self._dialogue.warn([NO_SYSTEMD])
            yield service.starting(self._record)
        elif "service" in self._record.made:
            if has_changes or self._record.restart_is_due:
                yield service.restarting(self._record)
        elif has_changes:
            self._dialogue.warn(["`setup` has not started this daemon: restart it yourself, to apply the new settings"])

    # ── tunnels ──────────────────────────────────────────────────────────────────────────────────

    def _is_in_tunnels(self) -> bool:
        if not self._is_running or "routes" not in FEATURES:
            return False
        with suppress(RingIpamError), Client(SYSTEM_SOCKET) as daemon:
            return tunnel_mtu(daemon) is not None
        return False

    def _for_tunnels(self) -> list[Step]:
        self._dialogue.warn([*checks.firewall_warnings("udp"), *tunnels.warnings()])
        return list(tunnels.rights(self._record))

    def _follow_into_tunnels(self) -> None:
        """Prepare a host that has just found tunnels in its ring."""
        if steps := self._for_tunnels():
            self._dialogue.say("the ring has tunnels, and this host's kernel has no WireGuard")
            steps += self._start(has_changes=True)
            self._dialogue.carry_out(steps, declined="this host has joined, but has no tunnel: repeat `ringipam setup`")
            self._steps += steps
            with Client(SYSTEM_SOCKET) as daemon:
                self._address(daemon)

    # ── a host without a configuration ───────────────────────────────────────────────────────────

    def _new(self) -> tuple[Config, Role, Discovery]:
        options, dialogue = self._options, self._dialogue
        if self._is_running:
            raise RequestError(
                f"a daemon runs at {SYSTEM_SOCKET}, without {CONFIG}: stop it first{trial.for_a_daemon()}"
            )
        if options.tunnels and not may_change_routes():
            raise RequestError("--tunnels needs the right to make tunnels, and root has no CAP_NET_ADMIN here")
        greetings.listen().close()
        name, kept = self._data()
        peers = _others(options.peers, options.advertise)
        if dialogue.can_ask and not options.peers and not kept:
            question = "Other hosts, by name or address (none if this is the first host)"
            peers = dialogue.ask(question, lambda text: _others(text.replace(",", " ").split(), options.advertise))
        if options.peers and not (peers or kept or options.iprange):  # as with /etc/hosts of a cloned machine
            raise RequestError(
                f"{', '.join(options.peers)} is this host: to join a ring, give the address of another host. To begin a"
                " new ring, name no host, or give --iprange"
            )
        if options.use_data and not (peers or kept):  # as with a volume that is not mounted
            raise RequestError(
                f"{SYSTEM_DATA} has no data of a ring: bring that back, or name another host. To begin a new ring,"
                " leave out --use-data"
            )
        named = {"name": name} if name else {}
        config = load_config(None, {"iprange": options.iprange, "peers": peers, "init": "observer", **named})
        self._as_given()  # before any question or wait
        password = self._password(is_first=not peers and not kept)
        discovery = Discovery(dialogue, config, password)
        role = discovery.role(options.timeout) if kept is None else self._returning(kept, config, discovery)
        try:
            given = self._as_given(role.ranges)
        except RequestError:  # its advice is for `launch`
            raise RequestError(f"--exclude or --subnet lies outside the ring's {listed(role.ranges)}") from None
        if kept is None:
            discovery.check_ranges(role, given)
        self._wants_tunnels = options.tunnels or (role.kind == "first" and tunnels.are_wanted(dialogue))
        dialogue.say(PLANS[role.kind].format(listed(role.ranges)))
        if not PASSWORD.exists():
            write = partial(replace_file, PASSWORD, password)
            self._steps.append(self._record.making("password", f"write {PASSWORD}", write))
        settings: dict[str, object] = {"name": config.name, "password_file": str(PASSWORD), "peers": peers}
        if role.kind == "join":
            settings["init"] = "observer"
        else:
            settings["iprange"] = list(map(str, role.ranges))
        if self._wants_tunnels:
            settings["tunnels"] = True
        text = (HEADER + tomli_w.dumps(settings | self._given)).encode()
        self._record.config_sha256 = digest(text)
        self._record.has_settings = bool(self._given)
        self._steps.append(self._record.making("config", f"write {CONFIG}", partial(replace_file, CONFIG, text, 0o644)))
        return config, role, discovery

    def _as_given(self, ranges: Sequence[Cidr] = ()) -> Config:
        """Return the options in `PASSED_ON` as the daemon reads them. Raises RequestError if it would not start."""
        return load_config(None, {"iprange": list(map(str, ranges)), "name": SETUP, "init": "observer", **self._given})

    def _data(self) -> tuple[str | None, Role | None]:
        """Return the name of this host, and the ring in its data directory. Raises RequestError."""
        options = self._options
        if not (SYSTEM_DATA / DATABASE).exists():
            return options.name, None
        stored = _stored()
        peer = stored.meta.get(keys.PEER.name, "")
        cluster = stored.meta.get(keys.CLUSTER.name)
        ranges = tuple(stored.cidrs)
        name = name_of(peer) or options.name
        if options.name not in (None, name):
            raise RequestError(f"the data in {SYSTEM_DATA} belongs to {name}, not to {options.name}")
        if not cluster:
            return name, None
        if peer in stored.members and stored.members[peer].standing.gone:
            raise RequestError(f"the data in {SYSTEM_DATA} is from a ring that this host has left: move it away first")
        found = f"{SYSTEM_DATA} has the data of {name}, from a ring for {listed(ranges)}"
        question = f"{found}. Continue with it (never with a copy or a backup)"
        if not (options.use_data or (self._dialogue.can_ask and self._dialogue.agrees(question, default=False))):
            advice = f"give --use-data to continue with it, unless it is a copy or a backup{trial.for_data(stored)}"
            raise RequestError(f"{found}: {advice}")
        return name, Role("join", ranges, cluster)

    def _returning(self, kept: Role, config: Config, discovery: Discovery) -> Role:
        if not {*config.ranges} <= {*kept.ranges}:
            raise RequestError(f"the ring in {SYSTEM_DATA} manages {listed(kept.ranges)}: leave out --iprange")
        if not config.peers:
            discovery.hear_callers(can_join=True)
        elif discovery.role(self._options.timeout).cluster not in ("", kept.cluster):
            advice = trial.for_data(_stored())
            raise RequestError(f"the data in {SYSTEM_DATA} is from another ring than that of the named hosts{advice}")
        return kept

    def _password(self, *, is_first: bool) -> bytes:
        given = self._given_password()
        if PASSWORD.exists():
            _check_password(given, PASSWORD.read_bytes(), PASSWORD)
            return PASSWORD.read_bytes()
        if given is not None:
            return given
        new = f"{secrets.token_urlsafe(24)}\n".encode()
        if is_first:
            return new
        if not self._dialogue.can_ask:
            raise RequestError(f"all hosts share a password: copy {PASSWORD} of another host, and give --password-file")

        def parse(text: str) -> bytes:
            if not text or not text.isprintable():
                raise RequestError("paste the password. For a first host, run `ringipam setup` without other hosts")
            return f"{text}\n".encode()

        return self._dialogue.ask(f"Password (in {PASSWORD} on the other hosts; not shown)", parse, secret=True)

    def _given_password(self) -> bytes | None:
        path = self._options.password_file
        if path is None:
            return None
        return read_bytes("/dev/stdin" if path == "-" else path, f"--password-file {path}")

    # ── a host with a configuration ──────────────────────────────────────────────────────────────

    def _configured(self) -> tuple[Config, Role, Discovery]:
        config = load_config(CONFIG, {"data_dir": SYSTEM_DATA, "socket": SYSTEM_SOCKET})
        self._check_data_dir()
        if differences := ", ".join(self._differences(config)):
            more = "; `ringipam range add` adds a range" if differences.startswith("the range") else ""
            raise RequestError(
                f"{CONFIG} exists, and has {differences}. `setup` never changes it: edit it and restart the daemon, or"
                f" run `ringipam uninstall` first, and delete it if it stays{more}"
            )
        if config.password_file is not None:
            _check_password(self._given_password(), config.password_file.read_bytes(), config.password_file)
        self._dialogue.say(f"{CONFIG} exists, and is used as it is")
        self._wants_tunnels |= config.tunnels and not (SYSTEM_DATA / DATABASE).exists()
        if not (self._is_running or (SYSTEM_DATA / DATABASE).exists()) and _begins_alone(config):
            self._check_first_start()
            self._dialogue.say(PLANS["first"].format(listed(config.ranges)))
        discovery = Discovery(self._dialogue, replace(config, peers=tuple(_others(config.peers, config.advertise))))
        discovery.check_others()
        if not (self._is_running or config.peers or config.init or config.listen or (SYSTEM_DATA / DATABASE).exists()):
            discovery.hear_callers(can_join=True)
        return config, Role("configured", config.ranges), discovery

    def _check_first_start(self) -> None:
        """A host that `setup` has started before had a ring, and the others need not call it any more."""
        made = self._record.made
        is_interrupted = "config" in made and "service" not in made
        if CONFIG.read_bytes().startswith(HEADER.encode()) and not (is_interrupted or self._options.iprange):
            raise RequestError(
                "this host was set up before and has no data, so it may begin a second ring: to join the old one, set"
                f' `peers = ["HOST"]` and `init = "observer"` in {CONFIG}. To begin a new ring, give --iprange'
            )

    def _check_data_dir(self) -> None:
        """The service ignores `data_dir`. With an empty directory, it could form a second ring."""
        data_dir = load_config(CONFIG, {"init": "observer"}).data_dir
        if not self._is_running and data_dir.resolve() != SYSTEM_DATA.resolve():
            raise RequestError(
                f"{CONFIG} has data_dir = {data_dir}, but the service uses {SYSTEM_DATA}: stop the daemon, move its"
                " data there, and remove the setting"
            )

    def _differences(self, config: Config) -> Iterator[str]:
        options, ranges = self._options, config.ranges
        if (self._is_running or (SYSTEM_DATA / DATABASE).exists()) and options.iprange:
            ranges += self._ranges_of_the_ring()
        if ranges and not {*map(parse_range, options.iprange)} <= {*ranges}:
            yield f"the range {listed([*dict.fromkeys(ranges)])}"
        named = _others(options.peers, options.advertise or config.advertise)
        if not {*named} <= {*map(peer_endpoint, config.peers)}:
            yield f"the peers {', '.join(config.peers)}" if config.peers else "no peers"
        if options.name not in (None, config.name):
            yield f"the name {config.name}"
        if options.password_file is not None and config.password_file is None:
            yield "no password"
        given = self._as_given()
        if difference(given.excluded, config.excluded):
            yield f"exclude = {', '.join(config.exclude)}" if config.exclude else "no exclude"
        if given.default_subnet not in (None, config.default_subnet):
            yield f"subnet = {config.subnet}" if config.subnet else "no subnet"
        if options.on_restart not in (None, config.on_restart):
            yield f"on_restart = {config.on_restart}"

    def _ranges_of_the_ring(self) -> tuple[Cidr, ...]:
        if not self._is_running:
            return tuple(_stored().cidrs)
        with Client(SYSTEM_SOCKET) as daemon:
            return tuple(parse_range(shown["range"]) for shown in daemon.status()["ranges"])

    # ── the first address ────────────────────────────────────────────────────────────────────────

    def _address(self, daemon: Client) -> Lease:
        waits_for_daemon(partial(Client, SYSTEM_SOCKET), SETUP)
        try:
            return with_helpers([daemon.allocate(SETUP, timeout=self._options.timeout)])[0]
        except (RequestTimeoutError, NotReadyError) as error:
            reasons = [error.message]
            with suppress(RingIpamError):
                reasons += daemon.status()["warnings"]
            raise RequestTimeoutError(
                f"the daemon runs and keeps trying, but has no address yet: {'; '.join(reasons)}. See `ringipam"
                " status`, and run `ringipam setup` again when that is solved"
            ) from None


def _has_address() -> bool:
    with Client(SYSTEM_SOCKET) as daemon:
        return bool(daemon.lookup(SETUP))


def _begins_alone(config: Config) -> bool:
    return bool(config.ranges) and (config.init == "alone" or not (config.init or config.peers))


def _stored() -> Stored:
    """Return the data of a daemon that is not running. Raises RingIpamError."""
    found = inspect(SYSTEM_DATA)
    if not found.sound:
        raise RequestError(f"the data in {SYSTEM_DATA} is damaged: see `ringipam check`")
    return found.stored


def _others(peers: Sequence[str], advertised: str | None) -> list[str]:
    """Return the endpoints without this host's own, so that a script can give the same list to all hosts."""
    own = format_endpoint(*parse_endpoint(typed(advertised))) if advertised else None
    endpoints = dict.fromkeys(map(peer_endpoint, peers))
    return [peer for peer in endpoints if peer != own and not checks.is_this_host(peer)]


def _check_password(given: bytes | None, there: bytes, path: Path) -> None:
    if given is not None and _lines(given).isdisjoint(_lines(there)):
        raise RequestError(f"{path} exists, and has another password than --password-file. `setup` never changes it")


def _lines(content: bytes) -> set[bytes]:
    return {line.strip() for line in content.splitlines()} - {b""}
