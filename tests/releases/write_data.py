"""Writes the small data directories of a release, with daemons of that release: `write_data.py COMMIT`.

The result is COMMIT/data.tar.xz, with a folder for each host, and COMMIT/expected.json, which says what that release
itself shows of them. COMMIT/promised has both files for the same ring at a later time, when it has raised its floor.

The hosts know each other by addresses in 127.32.0.0/24, where nobody listens later. A test gives them new endpoints, so
that several tests can run at once.
"""

import json
import os
import socket
import sqlite3
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from release import PROMISED, Release

sys.path.insert(0, str(Path(__file__).parent.parent / "hosts"))

import warm
from daemons import until

View = dict[str, Any]

WAIT_S = 60.0
SETTLED_S = 12.0
"""Every 10 s, a host joins neighbouring ranges of the ring."""
FIELDS = {
    "status": ("peer", "universe", "subnet", "cluster", "state", "reason", "leases", "owned"),
    "peers": ("name", "uid", "address", "state", "owned"),
}
"""What is recorded of these views. The rest depends on the moment."""


class _UnixConnection(HTTPConnection):
    def __init__(self, path: Path) -> None:
        super().__init__("localhost", timeout=WAIT_S)
        self._path = str(path)

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self._path)


def ask(path: Path, target: str, body: Mapping[str, object] | None = None) -> View:
    """Send a request to a unix socket, a POST if it has a body. Returns the JSON of the answer."""
    with closing(_UnixConnection(path)) as connection:
        connection.request("GET" if body is None else "POST", target, json.dumps(body or {}).encode())
        answer = connection.getresponse()
        text = answer.read().decode()
    if answer.status >= 300:
        raise AssertionError(f"{target}: {answer.status} {text}")
    found: View = json.loads(text)
    return found


class Host:
    """A daemon that runs a `program`, the command `ringipam` of a release. Its data is in a folder of `directory`."""

    def __init__(
        self, program: Sequence[str], directory: Path, name: str, *endpoints: str, options: Sequence[str]
    ) -> None:
        """`endpoints` are its own and those of the others. `options` are recorded, as later starts need them too."""
        self.name = name
        self.options = options
        self.data = directory / name
        self.socket = directory / f"{name}.sock"
        self.docker = directory / f"{name}-docker.sock"
        self.released: list[str] = []
        self._program = program
        self._log = directory / f"{name}.log"
        self._process: subprocess.Popen[bytes] | None = None
        self._options = (
            *("--name", name, "--data-dir", str(self.data), "--socket", str(self.socket)),
            *("--docker-plugin", str(self.docker), "--docker-api", "none", "--watch", "none"),
            *(*options, "--listen", *endpoints),
        )

    def start(self, *more: str) -> None:
        with self._log.open("ab") as log:
            self._process = warm.start([*self._program, "launch", *self._options, *more], stdout=log, stderr=log)

    def answers(self) -> bool:
        assert self._process is not None
        assert self._process.poll() is None, self._log.read_text()
        with suppress(OSError):
            return bool(ask(self.socket, "/v1/status"))
        return False

    def is_ready(self, others: int) -> bool:
        """Return whether it serves, and considers so many other hosts alive."""
        status = ask(self.socket, "/v1/status")
        return bool(status["state"] == "ready" and status["peers"]["alive"] == others)

    def refuses(self) -> str:
        """Launch a daemon that refuses to start, and return what it says."""
        self.start()
        assert self._process is not None
        assert self._process.wait(WAIT_S) == 1, self._log.read_text()
        return self._log.read_text()

    def stop(self) -> None:
        assert self._process is not None
        self._process.terminate()
        status = self._process.wait(WAIT_S)
        assert status == 0, self._log.read_text()

    def kill(self) -> None:
        if self._process is not None and self._process.poll() is None:
            self._process.kill()
            self._process.wait(WAIT_S)

    def cli(self, *arguments: str) -> str:
        command = [*self._program, *arguments, "--socket", str(self.socket)]
        done = warm.run(command)
        assert done.returncode == 0, f"{self.name}: {' '.join(arguments)}: {done.stderr}"
        return done.stdout.strip()

    def json(self, *arguments: str) -> Any:
        return json.loads(self.cli(*arguments, "--json"))

    def release(self, holder: str, address: str) -> None:
        self.cli("release", holder, address)
        self.released.append(address)


def endpoints(number: int) -> list[str]:
    """The endpoints of three hosts, beginning with that of host `number`."""
    return [f"127.32.0.{(number + other) % 3 + 1}:6783" for other in range(3)]


def schema(data: Path) -> int:
    """Return the version of the database in a data directory. A release opens only those up to its own version."""
    with closing(sqlite3.connect(data / "ringipam.db")) as db:
        return int(db.execute("PRAGMA user_version").fetchone()[0])


@contextmanager
def running(hosts: Sequence[Host]) -> Iterator[None]:
    """Start the hosts, and stop them in an orderly way at the end."""
    try:
        for host in hosts:
            host.start()
        for host in hosts:
            until(f"{host.name} answers", host.answers, WAIT_S)
        yield
        for host in hosts:
            host.stop()
    finally:
        for host in hosts:
            host.kill()


def settle(hosts: Sequence[Host]) -> None:
    """Wait until all hosts have had the same ring for a while."""
    last, since = "", time.monotonic()

    def settled() -> bool:
        nonlocal last, since
        rings = {json.dumps(host.json("ring")) for host in hosts}
        now = rings.pop()
        if rings or now != last:
            last, since = now, time.monotonic()
        return time.monotonic() > since + SETTLED_S

    until("the rings are equal", settled, WAIT_S)


def seen_by(host: Host) -> View:
    """What a host shows of a ring."""
    status = host.json("status")
    return {
        "status": {key: status[key] for key in FIELDS["status"] if key in status},
        "peers": [{key: peer[key] for key in FIELDS["peers"]} for peer in host.json("peers")["peers"]],
        "ring": host.json("ring")["tokens"],
        "conflicts": host.json("conflicts")["conflicts"],
    }


# ── leases ───────────────────────────────────────────────────────────────────────────────────────


def docker_block(host: Host) -> None:
    """Let Docker create a network without a subnet."""
    wanted = {"AddressSpace": "local", "Pool": "", "SubPool": "", "Options": None, "V6": False}
    pool = ask(host.docker, "/IpamDriver.RequestPool", wanted)["PoolID"]
    for options in ({"RequestAddressType": "com.docker.network.gateway"}, None):
        ask(host.docker, "/IpamDriver.RequestAddress", {"PoolID": pool, "Address": "", "Options": options})


def _first_of(host: Host, owner: str) -> str:
    """The first address of the largest IPv4 range of a host."""
    owned = [token for token in host.json("ring")["tokens"] if token["owner"].startswith(f"{owner}.")]
    return str(max((token for token in owned if "." in token["first"]), key=lambda token: token["size"])["first"])


def _held(host: Host) -> View:
    return {"options": host.options, "leases": host.json("list")["leases"], "released": host.released}


# ── the latest release: a plan, and leases of all classes ─────────────────────────────────────────

PLAN = """
[pool.pods]
cidr = "10.32.0.0/22"
gateway = "10.32.0.1"
exclude = ["10.32.0.8/30"]

[pool.public]
cidr = "10.32.8.0/24"
hosts = ["edge"]
exclude_ends = 10

[pool.printers]
cidr = "10.32.9.0/24"
managed = false

[pool.metal]
cidr = "10.32.10.0/24"
announce = ["dhcp"]
gateway = "10.32.10.1"
dns = ["10.32.10.2"]

[pool.spares]
cidr = "10.32.14.0/24"
announce = ["arp"]
hosts = ["nobody"]
standby = 2
test = "10.32.14.1:7018"
release_after_s = 60

[pool.six]
cidr = "fd00:32::/96"

[pool.edge]
cidr = "10.60.0.0/24"
unique_by = "routes"
settle = 4

[group.web]
addresses = ["10.32.15.5/24", "198.51.100.7/24"]
prefer = "h1"
failback = false
takeover_s = 7
check = { http = "http://127.0.0.1:9/", interval_s = 2 }
hooks = { up = "web-up" }

[group.free]
addresses = ["198.51.100.8/24"]
hosts = ["edge"]
mode = "available"
"""
"""No host has an interface in the networks of the groups, so none changes the machine that it runs on."""


def _lease_all_classes(host: Host, other: str) -> None:
    """Lease addresses of all classes in both families, also some that were owned by `other`."""
    name = host.name
    both = "--subnet", "10.32.0.0/20", "--subnet", "fd00:32::/64"
    for number in range(3):
        host.cli("allocate", f"{name}-c{number}", *both)
    host.cli("allocate", f"{name}-pod", "--pool", "pods")
    host.cli("allocate", f"{name}-six", "--pool", "six")
    host.cli("allocate", f"{name}-block", "--pool", "pods", "--block", "28")
    labels = {"app": f"web-{name}", "note": "ä b"}
    ask(host.socket, "/v1/leases", {"id": f"{name}-labelled", "labels": labels})
    far = _first_of(host, other)
    host.cli("claim", f"{name}-claimed", f"{far.rpartition('.')[0]}.77/20")
    host.cli("claim", f"{name}-printer", f"10.32.9.2{name[1:]}/24")
    host.cli("allocate", "--user", f"{name}-user")
    host.cli("allocate", "--user", f"{name}-user", "--pool", "six")
    mac = f"02:00:5e:10:0{name[1:]}:01"
    host.cli("machine", "add", f"{name}-machine", "--mac", mac)
    host.cli("allocate", "--machine", f"{name}-machine")
    host.cli("allocate", "--machine", f"{name}-machine", "--mac", f"{mac[:-1]}2")
    docker_block(host)


EXCLUDED = ("10.32.0.3", "10.32.0.6", "fd00:32::3", "fd00:32::6")
OPTIONS = ("--iprange", "10.32.0.0/20", "--iprange", "fd00:32::/64", "--exclude", *EXCLUDED, "--routes", "off")


def _three_hosts(release: Release, directory: Path) -> list[Host]:
    return [
        Host(release.program, directory, f"h{number + 1}", *endpoints(number), options=(*OPTIONS, "--tag", tag))
        for number, tag in enumerate(("core", "edge", "core"))
    ]


def _fill(release: Release, hosts: Sequence[Host], directory: Path) -> View:
    """Form one ring for both families, with a plan."""
    plan = directory / "plan.toml"
    plan.write_text(PLAN)
    with running(hosts):
        hosts[0].cli("prime")
        hosts[0].cli("apply", str(plan), "--yes")
        for host in hosts:
            until(f"{host.name} has the plan", lambda host=host: host.json("export")["plan"], WAIT_S)  # type: ignore[misc]
        for host, other in zip(hosts, ("h2", "h3", "h1"), strict=True):
            _lease_all_classes(host, other)
            _add_notes(host)
        hosts[1].cli("allocate", "proxy", "--pool", "public")
        hosts[0].cli("claim", "excluded", "10.32.0.3/20")
        user = hosts[0].cli("lookup", "--user", "h1-user").split()[0].partition("/")[0]
        hosts[2].cli("machine", "attach", "h2-machine", user)
        _share_and_close(hosts)
        _add_network_and_tunnels(release, hosts)
        _adopt_a_claim(release, hosts, directory)
        settle(hosts)
        for host in hosts:
            for address in host.cli("lookup", f"{host.name}-c1").split():
                host.release(f"{host.name}-c1", address.partition("/")[0])
        return _shown_by_all(hosts)


def _shown_by_all(hosts: Sequence[Host]) -> View:
    return {host.name: {**_shown(host), "views": _views(host)} for host in hosts}


def _shown(host: Host) -> View:
    return {
        **_held(host),
        "rings": [seen_by(host)],
        "plan": host.json("export")["plan"],
        "machines": host.json("machine", "list")["machines"],
    }


def _views(host: Host) -> View:
    stored = {target: {field: ask(host.socket, target)[field]} for target, field in STORED_FIELDS.items()}
    return {target: ask(host.socket, target) for target in VIEWS} | stored


# ── notes ─────────────────────────────────────────────────────────────────────────────────────────


def _add_notes(host: Host) -> None:
    """Store notes and labels, and claim an address that the same id was given before."""
    name = host.name
    host.cli("allocate", f"{name}-noted", "--description", "rack 3, ä", "--label", "team=web")
    host.cli("allocate", "--user", f"{name}-guest", "--description", "a laptop")
    host.cli("machine", "add", f"{name}-spare", "--mac", f"02:00:5e:20:0{name[1:]}:01", "--description", "in stock")
    host.cli("claim", f"{name}-kept", host.cli("allocate", f"{name}-kept"))


# ── tenants, names, kept addresses and closed ranges ──────────────────────────────────────────────

TABLES = """
[pool.acme]
cidr = "10.40.0.0/24"

[pool.servers]
cidr = "10.40.1.0/24"

[pool.team]
cidr = "10.40.2.0/24"

[tenant.acme]
pools = ["acme"]

[keep.databases]
pods = ["db/pg-*"]
for = "365d"

[namespaces.team]
match = ["team-*"]
pools = ["team"]

[docker.networks]
apart = false

[all.tenants]
apart = false
"""
DRAINING, RETIRED, RESTORED = "10.48.0.0/24", "10.49.0.0/24", "10.50.0.0/24"
VIEWS = (
    *("/v1/tokens", "/v1/names", "/v1/kept"),
    *(f"/v1/ranges/left?range={whole}" for whole in (DRAINING, RETIRED, RESTORED)),
)
"""Their answers must not depend on the date. So no token expires, and no kept address is idle."""


def _add_tokens(host: Host) -> None:
    host.cli("token", "add", "operator", "--role", "admin")
    host.cli("token", "add", "deploy", "--role", "allocate", "--tenant", "acme")
    host.cli("token", "revoke", host.json("token", "add", "lost", "--role", "read")["id"])


def _add_names(hosts: Sequence[Host]) -> None:
    """Lease names of one set on all hosts, and remove another set."""
    hosts[0].cli("names", "add", "web", "web-[0-9]{3}", "--pool", "servers")
    hosts[0].cli("names", "add", "gone", "gone-[a-f]{2}", "--pool", "team")
    hosts[0].cli("names", "remove", "gone")
    for host in hosts:
        until(f"{host.name} has the set", lambda host=host: _states_of_sets(host) == ["active"], WAIT_S)  # type: ignore[misc]
    hosts[1].cli("names", "claim", "web-042", "user:db")
    for host in hosts:
        host.cli("names", "lease", "web", f"{host.name}-named")


def _states_of_sets(host: Host) -> list[str]:
    return [names["state"] for names in host.json("names", "list")["sets"]]


def _keep_pods(hosts: Sequence[Host]) -> None:
    """Lease an address for a pod on each host, with the labels that CNI gives. The last address is given up."""
    for host in hosts:
        pod = {"namespace": "db", "pod": f"pg-{host.name}", "network": "ringipam", "interface": "eth0", "set": "0"}
        labels = {f"ringipam.{key}": value for key, value in pod.items()}
        wanted = {"id": f"{host.name}-sandbox", "subnets": ["10.32.0.0/20"], "labels": labels}
        ask(host.socket, "/v1/leases/all", wanted)
    until("the addresses are kept", lambda: len(hosts[0].json("kept", "list")["kept"]) == len(hosts), WAIT_S)
    hosts[0].cli("kept", "forget", "db/pg-h3")


def _close_ranges(host: Host) -> None:
    """Add a range for each state. The draining range still has a lease."""
    for whole in (DRAINING, RETIRED, RESTORED):
        host.cli("range", "add", whole, "--yes")
    host.cli("allocate", "left", "--subnet", DRAINING)
    for whole in (DRAINING, RETIRED, RESTORED):
        host.cli("range", "drain", whole)
    host.cli("range", "retire", RETIRED)
    host.cli("range", "restore", RESTORED, "--yes")


def _share_and_close(hosts: Sequence[Host]) -> None:
    tables = hosts[0].data.parent / "tables.toml"
    tables.write_text(TABLES)
    hosts[0].cli("range", "add", "10.40.0.0/22", "--yes")  # Docker's blocks can lie anywhere in the first range
    hosts[0].cli("apply", str(tables), "--merge", "--yes")
    until("all hosts have the tables", lambda: all("keep" in host.json("export")["plan"] for host in hosts), WAIT_S)
    _add_tokens(hosts[0])
    _add_names(hosts)
    _keep_pods(hosts)
    _close_ranges(hosts[0])


# ── a network, tunnels and a guest ────────────────────────────────────────────────────────────────

WITH_ROUTES = "routing"
"""The name of the host that keeps routes, which is in a ring of its own."""
STORED_FIELDS = {"/v1/networks": "networks", "/v1/tunnels": "state"}
"""The other fields of these views depend on the running daemon."""


def _leave_the_machines_network() -> None:
    """Move this process into a network namespace of its own. That needs root."""
    try:
        os.unshare(os.CLONE_NEWNET)
    except PermissionError:
        sys.exit("write_data.py: the data of this release need root")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


def _restart(host: Host, hosts: Sequence[Host], *options: str) -> None:
    host.stop()
    host.start(*options)
    until(f"{host.name} answers", host.answers, WAIT_S)
    until("all hosts are ready", lambda: all(other.is_ready(len(hosts) - 1) for other in hosts), WAIT_S)


MOVED = "machine:moved"
"""The id of a guest that h1 has issued, and that has moved to h3."""
MOVE_GUEST = f"""
import sys
from ringipam import Client

with Client(sys.argv[1]) as client:
    leases = client.lookup("{MOVED}")
    client.connect_guest(leases, tap=True)
    client.disconnect_guest(leases)
"""


def _add_network_and_tunnels(release: Release, hosts: Sequence[Host]) -> None:
    """For a while, the last host keeps routes. So it can lease an address in a network, and a guest can move to it."""
    routing = hosts[-1]
    hosts[0].cli("allocate", MOVED)
    _restart(routing, hosts, "--routes", "direct")
    routing.cli("range", "add", "10.56.0.0/22", "--yes")
    routing.cli("network", "create", "staging", "--subnet", "10.56.1.0/24")
    routing.cli("allocate", "staged", "--pool", "staging")
    subprocess.run([sys.executable, "-P", "-c", MOVE_GUEST, routing.socket], env=release.environment, check=True)
    routing.cli("tunnels", "on", "--force", "--timeout", "5")
    until("the tunnel has its addresses", lambda: len(routing.json("tunnels")["addresses"]) == 2, WAIT_S)
    _restart(routing, hosts)


CONNECT_GUEST = """
import sys
from ringipam import Client

with Client(sys.argv[1]) as client:
    client.connect_guest(client.allocate("guest", pool="staging", labels={"runtime": "sandboxes"}), tap=True)
"""


def _host_with_routes(release: Release, directory: Path) -> View:
    """A ring of one host that keeps routes, with a guest in a network, and the leases of its tunnel.

    It runs alone, as other daemons in its namespace would take the tunnel's addresses for their own.
    """
    options = ("--iprange", "10.32.0.0/20", "--iprange", "fd00:32::/64", "--routes", "direct")
    host = Host(release.program, directory, WITH_ROUTES, "127.32.0.4:6783", options=options)
    with running([host]):
        host.cli("prime")
        host.cli("network", "create", "staging", "--subnet", "10.32.8.0/24")
        subprocess.run([sys.executable, "-P", "-c", CONNECT_GUEST, host.socket], env=release.environment, check=True)
        host.cli("tunnels", "on")
        until("the tunnel has its addresses", lambda: len(host.json("tunnels")["addresses"]) == 2, WAIT_S)
        settle([host])
        shown = _shown(host)
    subprocess.run(["ip", "link", "delete", "ringipam-6783"], check=True)  # ends wireguard-go
    return {host.name: shown}


# ── an adopted claim, and the floor ───────────────────────────────────────────────────────────────

ADOPTED = "scanner"
"""The id of a claim that h4 has made, and that h1 has adopted."""
MANY_POOLS = 260
"""More than a ring without a floor has room for."""


def _adopt_a_claim(release: Release, hosts: Sequence[Host], directory: Path) -> None:
    """A fourth host claims an address, dies, and is removed."""

    def is_copied() -> bool:
        (target,) = hosts[0].json("remove-peer", fourth.name, "--dry-run")["hosts"]
        return bool(target["leases"])

    options = (*OPTIONS, "--init", "observer")
    fourth = Host(release.program, directory, "h4", "127.32.0.5:6783", *endpoints(0), options=options)
    with running([fourth]):
        until("h4 has joined", lambda: fourth.is_ready(len(hosts)), WAIT_S)
        fourth.cli("claim", ADOPTED, "10.40.3.20/22", "--description", "second floor")
        until("the claim has a copy", is_copied, WAIT_S)
    until("h4 is missed", lambda: all(host.is_ready(len(hosts) - 1) for host in hosts), WAIT_S)
    removal = hosts[0].json("remove-peer", fourth.name, "--off", "--yes")
    assert [lease["id"] for lease in removal["adopted"]] == [ADOPTED]


def has_floor(data: Path) -> bool:
    """Return whether a host has raised its floor, and so has forgotten its deletions."""
    with closing(sqlite3.connect(data / "ringipam.db")) as db:
        return db.execute("SELECT 1 FROM meta WHERE key = 'floor'").fetchone() is not None


def many_pools(count: int, prefix: str = "10.64") -> str:
    """Return a plan with pools of 16 addresses, which fill the range `prefix`.0.0/16 from its start."""
    subnets = (f"{prefix}.{number // 16}.{number % 16 * 16}/28" for number in range(count))
    return "".join(f'[pool.p{number}]\ncidr = "{subnet}"\n' for number, subnet in enumerate(subnets))


def _raise_the_floor(hosts: Sequence[Host], directory: Path) -> View:
    """Add so many pools that the hosts promise a floor. They forget what was deleted before."""
    plan = directory / "many.toml"
    plan.write_text(many_pools(MANY_POOLS))
    with running(hosts):
        until("all hosts are ready", lambda: all(host.is_ready(len(hosts) - 1) for host in hosts), WAIT_S)
        hosts[0].cli("range", "add", "10.64.0.0/16", "--yes")
        hosts[0].cli("apply", str(plan), "--merge", "--yes")
        until("all hosts have the floor", lambda: all(has_floor(host.data) for host in hosts), WAIT_S)
        hosts[0].cli("allocate", "in-the-last-pool", "--pool", f"p{MANY_POOLS - 1}")
        settle(hosts)
        return _shown_by_all(hosts)


def write_latest(release: Release, directory: Path) -> None:
    _leave_the_machines_network()
    with_routes = _host_with_routes(release, directory)
    _leave_the_machines_network()  # that host has left its guest's link
    hosts = _three_hosts(release, directory)
    _store(release.folder, directory, _fill(release, hosts, directory) | with_routes)
    _store(release.folder / PROMISED, directory, _raise_the_floor(hosts, directory))


# ── all releases ─────────────────────────────────────────────────────────────────────────────────


def record_greeting(release: Release, directory: Path) -> None:
    """Store the first frame that the host `old` sends once it has a ring. Later releases must refuse that host."""
    endpoint, dialled, _ = endpoints(0)
    options = ("--iprange", "10.0.0.0/24", "--init", "alone", "--routes", "off")
    host = Host(release.program, directory, "old", endpoint, dialled, options=options)
    with running([host]):
        host.cli("allocate", "c1")
        with socket.create_server((dialled.partition(":")[0], 6783)) as listener:
            listener.settimeout(WAIT_S)
            with listener.accept()[0] as connection:
                header = connection.recv(4, socket.MSG_WAITALL)
                payload = connection.recv(int.from_bytes(header), socket.MSG_WAITALL)
    (release.folder / "greeting.bin").write_bytes(header + payload)


def _anonymous(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    entry.uid = entry.gid = entry.mtime = 0
    entry.uname = entry.gname = ""
    return entry


def _store(folder: Path, directory: Path, hosts: View) -> None:
    """Store the data of these hosts, and what they have shown."""
    folder.mkdir(exist_ok=True)
    with tarfile.open(folder / "data.tar.xz", "w:xz") as archive:
        for name in hosts:
            archive.add(directory / name, name, filter=_anonymous)
    text = json.dumps({"hosts": hosts}, indent=1, ensure_ascii=False)
    (folder / "expected.json").write_text(f"{text}\n")


def write(commit: str) -> None:
    """Write the data of a release into its folder."""
    with tempfile.TemporaryDirectory(prefix="ri") as temporary:
        directory = Path(temporary)
        release = Release(commit, directory)
        write_latest(release, directory)
        record_greeting(release, directory)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: write_data.py COMMIT")
    write(sys.argv[1])
