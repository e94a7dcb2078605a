"""What `setup` connects beside the service, and `uninstall` disconnects: Docker, Podman, CNI, DNS and the page.

Each connection is missing, or is left as it is. Its settings are a file of its own beside the configuration, which
takes precedence and is never edited. So a later `setup` can add what was declined, or installed since.
"""

import grp
import json
import os
import secrets
import socket
from argparse import Namespace
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import tomli_w

from ringipam.errors import RequestError
from ringipam.features import FEATURES
from ringipam.features.setup import docker_list, podman_api, service
from ringipam.features.setup.dialogue import Dialogue
from ringipam.features.setup.files import CONFIG, DIRECTORY, Record, Step, digest
from ringipam.kernel.addresses import IP_FREEBIND, LOOPBACK, delete_address
from ringipam.kernel.netlink import Netlink
from ringipam.model.address import parse_address
from ringipam.model.cni_files import CONF_DIR, CONFLIST, SUFFIXES
from ringipam.model.config import DNS_ADDRESS, Config
from ringipam.model.config_file import additions, read_settings
from ringipam.model.hostport import peer_endpoint
from ringipam.model.lease import CONTAINER, Lease
from ringipam.model.locations import SYSTEM_SOCKET
from ringipam.terminal.programs import find_program
from ringipam.terminal.unit import program

HEADER = f"# Written by `ringipam setup`, and removed by `uninstall`. Make your changes in {CONFIG}.\n"
DOCKER_SETTINGS, PAGE_SETTINGS = additions(CONFIG) / "docker.toml", additions(CONFIG) / "page.toml"
DNS_SETTINGS, PODMAN_SETTINGS = additions(CONFIG) / "dns.toml", additions(CONFIG) / "podman.toml"
ADVERTISE_SETTINGS = additions(CONFIG) / "advertise.toml"
BRIDGE_COPY = Path("/etc/docker/daemon.json.before-ringipam")
"""It exists while the default bridge is connected."""
BRIDGE_QUESTION = "Give a plain `docker run` an address of the cluster, and names (you will have to restart Docker)"
DRIVER = SYSTEM_SOCKET.with_name("docker.sock")
"""The service cannot write to Docker's directory of sockets."""
SPEC = Path("/etc/docker/plugins/ringipam.spec")
"""Tells Docker where the driver is."""
PAGE = "127.0.0.1", 6785
TOKEN = DIRECTORY / "read-token"
API_QUESTION = (
    "Docker forgets addresses when it is killed. The daemon frees them if it may read Docker's API, but that right"
    " equals root on this host. Grant it"
)
NAMES_QUESTION = (
    "{0}'s containers get names only if the daemon may read {0}'s API, but that right equals root on this host."
    " Grant it"
)


class Connections:
    """Looks at the host and asks the user. It changes nothing: the steps do. Raises RequestError."""

    def __init__(self, options: Namespace, dialogue: Dialogue, record: Record) -> None:
        self._options = options
        self._dialogue = dialogue
        self._record = record
        self._own = read_settings(CONFIG) if CONFIG.exists() else {}
        """The settings that the operator has chosen."""
        self.before_the_start: list[Step] = []
        self.after_the_start: list[Step] = []
        self.change_the_daemon = False
        self.connected: list[str] = []
        """For --json. It includes what an earlier `setup` has connected."""
        self.next_steps: list[str] = []
        self._has_installed_cni = False
        self._has_chosen_dns: bool = options.dns
        """In this run. Then the answer to what DNS needs is yes by default."""
        self._has_declined_api = False
        if options.advertise is not None:
            self._advertise(peer_endpoint(options.advertise))
        has_docker = find_program("dockerd") is not None
        if has_docker and not options.no_docker:
            self._docker()
        elif options.read_docker_api:
            dialogue.warn(["--read-docker-api does nothing, as Docker is not connected"])
        self._cni(is_likely=not has_docker)  # Docker has a containerd of its own
        if find_program("podman") and "podman" in FEATURES:
            self.next_steps.append("for Podman: ringipam podman create NAME")
        has_dns = "dns" in FEATURES and self._dns()
        if "docker" in self.connected and not service.is_of_root():
            self._docker_settings(has_dns=has_dns)
        self._podman_api(has_dns=has_dns)
        if has_dns:
            self._docker_bridge()
        elif options.docker_bridge:
            raise RequestError("--docker-bridge needs --dns")
        if "page" in FEATURES:
            self._page()

    def _wants(self, is_given: bool, question: str, *, default: bool = False) -> bool:
        return is_given or self._agrees(question, default=default)

    def _agrees(self, question: str, *, default: bool) -> bool:
        return self._dialogue.can_ask and self._dialogue.agrees(question, default=default)

    def _write_settings(self, path: Path, settings: Mapping[str, object]) -> None:
        self._record.restart_is_due = True
        self._record.write(path, (HEADER + tomli_w.dumps(settings)).encode())

    def _advertise(self, endpoint: str) -> None:
        """The need for it often shows only later, when a host of another site joins."""
        if own := self._own.get("advertise"):
            if peer_endpoint(str(own)) != endpoint:
                raise RequestError(f"{CONFIG} sets advertise = {own}: change it there, and reload the daemon")
            return
        settings = {"advertise": endpoint}
        if not ADVERTISE_SETTINGS.exists() or read_settings(ADVERTISE_SETTINGS) != settings:
            self.change_the_daemon = True
            write = partial(self._write_settings, ADVERTISE_SETTINGS, settings)
            self.before_the_start.append(Step(f"advertise {endpoint}: write {ADVERTISE_SETTINGS}", write))

    # ── Docker ───────────────────────────────────────────────────────────────────────────────────

    def _docker(self) -> None:
        if str(self._own.get("docker_plugin")) == "none":
            return
        self.connected.append("docker")
        self.next_steps.append("for Docker: docker network create --ipam-driver ringipam NAME")
        if service.is_of_root():  # it serves Docker and reads its API by default
            return
        for step in docker_list.providing(self._record):
            self.change_the_daemon = True
            self.before_the_start.append(step)
        if self._own.get("docker_plugin", DRIVER) == DRIVER and not SPEC.exists():
            write = partial(self._record.write, SPEC, f"unix://{DRIVER}\n".encode())
            self.before_the_start.append(Step(f"connect Docker: write {SPEC}", write))
        if self._reads_docker_api("" if self._options.dns or DNS_SETTINGS.exists() else API_QUESTION):
            self.connected.append("docker-api")

    def _docker_settings(self, *, has_dns: bool) -> None:
        question = NAMES_QUESTION.format("Docker")
        if has_dns and "docker-api" not in self.connected and self._reads_docker_api(question):
            self.connected.append("docker-api")
        settings = {} if "docker_plugin" in self._own else {"docker_plugin": str(DRIVER)}
        there = read_settings(DOCKER_SETTINGS) if DOCKER_SETTINGS.exists() else None
        if "docker-api" not in self.connected and "docker_plugin" not in self._own:
            settings["docker_api"] = "none"
        if settings and (there is None or ("docker_api" in there and "docker_api" not in settings)):
            self.change_the_daemon = True
            write = partial(self._write_settings, DOCKER_SETTINGS, settings)
            self.before_the_start.append(Step(f"write {DOCKER_SETTINGS}", write))

    def _reads_docker_api(self, question: str) -> bool:
        """Whether the daemon is to read the API. Adds the step that lets it. Without a question, it asks nothing."""
        is_given = self._options.read_docker_api
        group = _docker_group()
        if "docker_api" in self._own or group is None:
            if is_given:
                why = f"{CONFIG} sets docker_api" if group else "no group may use Docker's socket"
                raise RequestError(f"{why}: leave out --read-docker-api")
            return False
        if service.USER in group.gr_mem and not _says_no_api():
            return True
        is_suggested = self._has_chosen_dns and not self._has_declined_api
        if not (is_given or (question and self._agrees(question, default=is_suggested))):
            self._has_declined_api = bool(question)
            return False
        if service.USER not in group.gr_mem:
            self.change_the_daemon = True
            text = f"add the user {service.USER} to the group {group.gr_name}, which equals root on this host"
            self.before_the_start.append(Step(text, partial(self._join, group.gr_name)))
        return True

    def _join(self, group: str) -> None:
        self._record.docker_group, self._record.restart_is_due = group, True
        self._record.save()
        service.run("gpasswd", "--add", service.USER, group)

    # ── Podman ───────────────────────────────────────────────────────────────────────────────────

    def _podman_api(self, *, has_dns: bool) -> None:
        is_given = self._options.read_podman_api
        podman = find_program("podman")
        if PODMAN_SETTINGS.exists():
            self.connected.append("podman-api")
        elif podman is None or (why := self._against_podman_api()):
            if is_given:
                raise RequestError(f"{why if podman else 'Podman is not installed'}: leave out --read-podman-api")
        elif is_given or (has_dns and self._agrees(NAMES_QUESTION.format("Podman"), default=self._has_chosen_dns)):
            self.change_the_daemon = True
            write = partial(self._write_settings, PODMAN_SETTINGS, {"watch": [str(podman_api.SOCKET)]})
            self.before_the_start += podman_api.granting(self._record, podman), Step(f"write {PODMAN_SETTINGS}", write)
            self.connected.append("podman-api")
        elif has_dns:
            self._dialogue.warn(["Podman's containers have no names in DNS until you run `setup --read-podman-api`"])

    def _against_podman_api(self) -> str:
        if "watch" in self._own:
            return f"{CONFIG} sets watch"
        if not service.has_systemd():
            return "systemd does not run here"
        return "a daemon of root needs only `systemctl enable --now podman.socket`" if service.is_of_root() else ""

    # ── CNI ──────────────────────────────────────────────────────────────────────────────────────

    def _cni(self, *, is_likely: bool) -> None:
        networks = [path.name for path in CONF_DIR.glob("*") if path.suffix in SUFFIXES]
        runtime = next((name for name in ("containerd", "crio") if find_program(name)), None)
        if CONFLIST not in networks:
            question = f"{runtime} has no network yet. Install the CNI plugin of ringipam, and a network"
            is_offered = runtime is not None and not networks
            if not (self._options.cni or (is_offered and self._agrees(question, default=is_likely))):
                return
            self.after_the_start.append(Step("connect CNI: run `ringipam cni install`", self._install_cni))
        self.connected.append("cni")

    def _install_cni(self) -> None:
        self._record.has_cni = True
        self._record.save()
        done = json.loads(service.run(*program(), "cni", "install", "--socket", str(SYSTEM_SOCKET), "--json"))
        self._dialogue.warn(done["warnings"])
        self._has_installed_cni = True

    def fit_into_tunnels(self) -> None:
        """Give a new CNI network the MTU of the tunnels. It was installed before this host had a ring."""
        if self._has_installed_cni:
            self._install_cni()

    # ── DNS ──────────────────────────────────────────────────────────────────────────────────────

    def _dns(self) -> bool:
        """Whether the daemon serves it, or will."""
        if self._own.get("dns") is False:
            if self._options.dns:
                raise RequestError(f"{CONFIG} sets dns = false: leave out --dns")
            return False
        if not (self._own.get("dns") or DNS_SETTINGS.exists()):
            if "dns_listen" not in self._own and not _is_free_for_dns():  # the daemon would not start
                if self._options.dns:
                    raise RequestError(
                        "another program serves DNS on all addresses of this host (`ss -lntup sport = :53`): let it"
                        " listen on its own ones only"
                    )
                return False
            if not self._wants(self._options.dns, "Let containers of all hosts find each other by name (DNS)"):
                return False
            self.change_the_daemon = self._has_chosen_dns = True
            write = partial(self._write_settings, DNS_SETTINGS, {"dns": True})
            self.before_the_start.append(Step(f"serve DNS: write {DNS_SETTINGS}", write))
        self.connected.append("dns")
        return True

    def _docker_bridge(self) -> None:
        if "docker" not in self.connected:
            if self._options.docker_bridge:
                self._dialogue.warn(["--docker-bridge does nothing, as Docker is not connected"])
            return
        if not (service.is_of_root() or "docker-api" in self.connected or "docker_api" in self._own):
            self._dialogue.warn(["Docker's containers have no names in DNS until you run `setup --read-docker-api`"])
        if BRIDGE_COPY.exists():
            self.connected.append("docker-bridge")
        elif self._wants(self._options.docker_bridge, BRIDGE_QUESTION, default=self._has_chosen_dns):
            self.after_the_start.append(Step("run `ringipam dns connect-docker`", self._connect_bridge))

    def _connect_bridge(self) -> None:
        """The command shows its change, and asks. If it is refused, all else is set up all the same."""
        command = [*program(), "dns", "connect-docker", "--socket", str(SYSTEM_SOCKET), "--json"]
        try:
            shown = json.loads(service.run(*command, "--dry-run"))
            self._dialogue.warn(text for text in shown["warnings"] if "Docker's API" not in text)
            self._dialogue.say(shown["note"])
            if self._dialogue.can_ask:
                for key in "bip", "dns", "dns-search":
                    self._dialogue.say(f'  "{key}": {json.dumps(shown[key])}')
                if not self._dialogue.agrees(f"Write this into {shown['file']}", default=True):
                    return
            done = json.loads(service.run(*command, "--yes"))
        except RequestError as error:
            self._dialogue.warn(
                [f"Docker's default bridge was not connected: {error.message.partition('ringipam: ')[2]}"]
            )
            return
        self.connected.append("docker-bridge")
        if done["next"]:
            self.next_steps.append(f"for a plain `docker run`, {done['next']}")

    # ── the page ─────────────────────────────────────────────────────────────────────────────────

    def _page(self) -> None:
        if "http" not in self._own and not PAGE_SETTINGS.exists():
            address = "{}:{}".format(*PAGE)
            question = f"Serve a page that shows the cluster at {address}, with a token that can only read"
            if not _is_free(PAGE):  # the daemon would not start
                if self._options.page:
                    raise RequestError(
                        f"another program listens at {address}: set `http` in {CONFIG} instead of --page"
                    )
                return
            if not self._wants(self._options.page, question):
                return
            self.change_the_daemon = True
            text = f"serve the page: write {PAGE_SETTINGS} and {TOKEN}"
            self.before_the_start.append(Step(text, partial(self._serve_page, address)))
        self.connected.append("page")
        self.next_steps.append("for the page: ringipam open")

    def _serve_page(self, address: str) -> None:
        if not TOKEN.exists():
            self._record.write(TOKEN, f"{secrets.token_urlsafe(24)}\n".encode(), 0o600)
        if service.has_user():
            service.give(TOKEN, service.USER)
        self._write_settings(PAGE_SETTINGS, {"http": address, "http_read_token_file": str(TOKEN)})


def _docker_group() -> grp.struct_group | None:
    """Return the group that may use Docker's socket. Docker need not be running."""
    with suppress(OSError, KeyError):
        if number := os.stat(Config.docker_api).st_gid:
            return grp.getgrgid(number)
    with suppress(KeyError):
        return grp.getgrnam("docker")
    return None


def _says_no_api() -> bool:
    return DOCKER_SETTINGS.exists() and "docker_api" in read_settings(DOCKER_SETTINGS)


def _is_free(address: tuple[str, int]) -> bool:
    with suppress(OSError), socket.create_server(address):
        return True
    return False


def _is_free_for_dns() -> bool:
    """Our address is not there yet, but it can be bound all the same."""
    for kind in socket.SOCK_DGRAM, socket.SOCK_STREAM:
        with socket.socket(socket.AF_INET, kind) as trial:
            trial.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, 1)
            trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, kind == socket.SOCK_STREAM)
            try:
                trial.bind((DNS_ADDRESS, 53))
            except OSError:
                return False
    return True


def _remove_dns_address() -> None:
    with Netlink() as netlink:
        delete_address(netlink, LOOPBACK, parse_address(DNS_ADDRESS), 32)


def disconnections(record: Record, dialogue: Dialogue, leases: Sequence[Lease], kept: list[Path]) -> Iterator[Step]:
    """Yield the steps that undo the connections. `leases` outlast the daemon. Files that stay are added to `kept`."""
    if record.has_cni and any(lease.via == "cni" and lease.class_ == CONTAINER for lease in leases):
        dialogue.warn(["the CNI plugin stays, as containers need it to stop: then run `ringipam cni uninstall`"])
    elif record.has_cni:
        yield Step("disconnect CNI: run `ringipam cni uninstall`", partial(_uninstall_cni, dialogue))
    if any(lease.via == "docker" for lease in leases):
        dialogue.warn(["Docker has networks of ringipam: no container starts on them without the daemon"])
    if str(DNS_SETTINGS) in record.files:
        yield Step(f"remove {DNS_ADDRESS} from lo", _remove_dns_address)
    with suppress(KeyError):  # there is no such group
        if service.USER in grp.getgrnam(record.docker_group).gr_mem:
            leave = partial(service.run, "gpasswd", "--delete", service.USER, record.docker_group)
            yield Step(f"take the user {service.USER} out of the group {record.docker_group}", leave)
    for path, written in ((Path(name), written) for name, written in record.files.items()):
        if path.exists() and digest(path.read_bytes()) != written and path.parent != additions(CONFIG):
            kept.append(path)
        elif path.exists():
            yield Step(f"remove {path}", path.unlink)


def _uninstall_cni(dialogue: Dialogue) -> None:
    done = json.loads(service.run(*program(), "cni", "uninstall", "--json"))
    if done["kept"]:
        dialogue.warn([f"these files stay, as they belong to CNI networks of your own: {', '.join(done['kept'])}"])
