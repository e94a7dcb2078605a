"""Scripts can repeat commands, tell "already done" from a failure, and read errors (docs/scripts.md)."""

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import cli_page
import pytest
from daemons import until
from ports import free_port
from process import ALONE, Daemon
from support.repeating import twice

from ringipam import Client
from ringipam.cli import build_parser, main
from ringipam.model.lease import RETURNED_BY
from ringipam.version import __version__

pytestmark = [
    pytest.mark.long,
    pytest.mark.feature("machines", "virtual", "names", "tenants", "networks", "retiring", "importing", "pods"),
]
TESTS = Path(__file__).parents[1]
PLAN = """
pool.vms = {cidr = "10.32.4.0/24"}
pool.web = {cidr = "10.32.5.0/24"}
"""
REPEATED = (
    "apply {plan} --yes",
    "allocate c1",
    "allocate c1 --description web",
    "allocate c2 --subnet 10.32.8.0/24 --subnet 10.32.9.0/24",
    "allocate b1 --block 28",
    "claim c3 10.32.0.77/16",
    "release c3 --if-needed",
    "reconcile --live-ids {ids} --older-than 0",
    "allocate --user alice --subnet 10.32.6.0/24",
    "claim --user bob 10.32.6.77/24",
    "machine add m1 --mac 02:00:00:00:00:01",
    "machine add M1 --mac 02:00:00:00:00:01 --description rack",
    "machine address m1 --pool vms",
    "machine attach m1 10.32.6.77",
    "machine detach m1 10.32.6.77 --if-needed",
    "machine remove m1 --if-needed",
    "release --user bob --if-needed",
    "names add webs web-[0-9][0-9] --pool web",
    "names lease webs n1",
    "names claim web-42 n2",
    "release n1 --if-needed",
    "release n2 --if-needed",
    "names remove webs --if-needed",
    "network create red",
    "network remove red --if-needed",
    "range add 10.40.0.0/16 --yes --if-needed",
    "range use 10.40.0.0/16 --yes",
    "range use 10.40.0.0/16 --undo",
    "range drain 10.40.0.0/16 --if-needed",
    "range retire 10.40.0.0/16",
    "range restore 10.40.0.0/16 --yes",
    "import {table} --prefix-len 24 --no-pools --yes",
    "token add ci --role read --if-needed",
    "token revoke ci --if-needed",
    "drain",
    "drain --off",
    "connect 127.0.0.1:{port}",
    "forget 127.0.0.1:{port} --if-needed",
    "cni install --bin-dir {tmp}/bin --conf-dir {tmp}/conf --cni-dir {tmp}/cni --in-container",
)
"""In this order, on one host."""
REPEATED_ELSEWHERE = {
    "cni uninstall": "daemon/test_commands_in_scripts.py",
    "prime": "daemon/test_commands_in_scripts.py",
    "leave": "daemon/test_commands_in_scripts.py",
    "remove-peer": "daemon/test_commands_in_scripts.py",
    "repair": "cli/test_disk.py",
    "conflicts resolve": "hosts/test_strangers_on_the_network.py",
    "routes": "hosts/test_routes.py",
    "tunnels": "hosts/test_tunnels_switch.py",
    "move": "features/virtual/test_virtual_addresses.py",
    "use": "features/spares/test_spare_addresses.py",
    "kept forget": "features/pods/test_pods_on_hosts.py",
    "hand-back": "features/importing/test_move_from_host_local.py",
    "podman create": "features/podman/test_podman_networks.py",
    "podman remove": "features/podman/test_podman_networks.py",
    "dns connect-docker": "features/dns/test_dns_with_docker.py",
    "dns disconnect-docker": "features/dns/test_dns_with_docker.py",
    "setup": "features/setup/test_setup_on_hosts.py",
    "uninstall": "features/setup/test_setup_on_hosts.py",
}
"""These need further hosts, interfaces or an engine. So the tests that have these run them twice."""
NOT_REPEATABLE = {"allocate _", "rejoin", "backup"}
CHANGE_NOTHING = {
    *("launch", "responder", "unit", "check", "open", "status", "list", "lookup", "why", "history", "ring", "peers"),
    *("conflicts", "export", "usage", "addresses", "groups", "audit"),
    *(f"{what} list" for what in ("range", "machine", "names", "network", "token", "kept", "dns")),
}


@contextmanager
def running(directory: Path, name: str, *options: str) -> Iterator[tuple[Daemon, Client]]:
    daemon = Daemon(directory / name, "10.32.0.0/16", (*ALONE, *options), name=name)
    try:
        with daemon.start() as client:
            yield daemon, client
    finally:
        daemon.kill()


class Shell:
    """Runs commands in this process."""

    def __init__(self, capsys: pytest.CaptureFixture[str], daemon: Daemon | None) -> None:
        self.capsys, self.socket, self.err = capsys, ("--socket", str(daemon.socket)) if daemon else (), ""

    def __call__(self, *words: str, status: int = 0) -> str:
        found = main([*words, *self.socket])
        out, self.err = self.capsys.readouterr()
        assert found == status, (words, self.err)
        return out

    def error(self, *words: str, status: int = 1) -> dict:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("RINGIPAM_ERRORS", "json")
            self(*words, status=status)
        return json.loads(self.err)["error"]


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Daemon, Daemon]]:
    directory, first = tmp_path_factory.mktemp("pair"), f"127.0.0.1:{free_port()}"
    with (
        running(directory, "h1", "--listen", first) as (h1, one),
        running(directory, "h2", "--init", "observer", first) as (h2, other),
    ):
        one.prime()
        other.allocate("first")
        (directory / "plan").write_text(PLAN)
        assert main(["apply", str(directory / "plan"), "--yes", "--socket", str(h1.socket)]) == 0
        yield h1, h2


@pytest.fixture
def h1(pair, capsys) -> Shell:
    return Shell(capsys, pair[0])


@pytest.fixture
def h2(pair, capsys) -> Shell:
    return Shell(capsys, pair[1])


def test_only_the_first_of_two_runs_changes_something(tmp_path: Path, capsys) -> None:
    files = {"plan": PLAN, "ids": "c1\n", "table": "address,name\n10.32.7.9,printer\n"}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    places = {name: tmp_path / name for name in files} | {"tmp": tmp_path, "port": free_port()}
    with running(tmp_path, "h1") as (daemon, _):
        for line in REPEATED:
            twice(Shell(capsys, daemon), *line.format(**places).split())
    twice(Shell(capsys, None), "cni", "uninstall", "--bin-dir", f"{tmp_path}/bin", "--conf-dir", f"{tmp_path}/conf")


def test_a_retired_range_counts_as_drained(h1: Shell) -> None:
    h1("range", "add", "10.50.0.0/16", "--yes")
    until("all hosts have the range", lambda: main(["range", "retire", "10.50.0.0/16", *h1.socket]) == 0)
    h1.capsys.readouterr()

    assert json.loads(h1("range", "drain", "10.50.0.0/16", "--if-needed", "--json")) == {"changed": False}


def test_a_ring_is_formed_only_once(tmp_path: Path, capsys) -> None:
    first, seeds = f"127.0.0.1:{free_port()}", ("--init", "seed=h1,h2")
    with running(tmp_path, "h1", *seeds, "--listen", first) as (daemon, _), running(tmp_path, "h2", *seeds, first):
        twice(Shell(capsys, daemon), "prime")


def test_hosts_leave_and_are_removed_only_once(tmp_path: Path, capsys) -> None:
    first = f"127.0.0.1:{free_port()}"
    with ExitStack() as stack:
        h1, client = stack.enter_context(running(tmp_path, "h1", "--listen", first))
        client.prime()
        (h2, _), (h3, _) = joined = [
            stack.enter_context(running(tmp_path, name, "--init", "observer", first)) for name in ("h2", "h3")
        ]
        for _, other in joined:
            other.release(other.allocate("probe"))
        twice(Shell(capsys, h2), "leave", "--yes", "--if-needed")
        h3.kill()

        def dead() -> list[str]:
            return [
                f"h3.{one['uid']}" for one in client.peers()["peers"] if (one["name"], one["state"]) == ("h3", "dead")
            ]

        twice(Shell(capsys, h1), "remove-peer", *until("h3 is dead", dead, 60), "--off", "--yes")


def test_each_command_is_repeated_or_is_named_in_the_manual_as_not_repeatable() -> None:
    commands = {one.prog.removeprefix("ringipam ") for one in cli_page._commands(build_parser())}
    repeated = {name for name in commands for line in REPEATED if f"{line} ".startswith(f"{name} ")}
    page = (TESTS.parent / "docs/scripts.md").read_text().partition("## What cannot be repeated")[2]

    assert commands - repeated - REPEATED_ELSEWHERE.keys() - NOT_REPEATABLE - CHANGE_NOTHING == set()
    for name, path in REPEATED_ELSEWHERE.items():
        lines = (TESTS / path).read_text().splitlines()
        assert any(f'"{name.split()[-1]}"' in line and re.search("twice|changed|again", line) for line in lines), name
    assert set(re.findall(r"^\| `(.*?)`", page.partition("\n## ")[0], re.MULTILINE)) == NOT_REPEATABLE


def test_what_cannot_be_repeated_says_so(h1: Shell, pair, tmp_path: Path, capsys) -> None:
    first, second = (json.loads(h1("allocate", "_", "--json")) for _ in range(2))
    assert first["address"] != second["address"]
    assert (first["changed"], second["changed"]) == (True, True)

    backup = "backup", str(tmp_path / "copy"), "--data-dir", str(pair[0].data), "--json"
    assert json.loads(Shell(capsys, None)(*backup))["changed"]
    Shell(capsys, None)(*backup, status=1)


def test_a_repetition_still_fails_without_the_option(h1: Shell) -> None:
    for words in ("release nobody", "range add 10.32.0.0/16 --yes", "network remove gone", "machine remove none"):
        assert h1.error(*words.split()).get("already_done") is True, h1.err


def test_if_needed_hides_no_other_error(h1: Shell, h2: Shell) -> None:
    lease = json.loads(h2("allocate", "db", "--json"))
    own = json.loads(h1("allocate", "here", "--json"))["lease"]
    lent = json.loads(h1("allocate", "engine", "--block", "28", "--label", f"{RETURNED_BY}=give it up", "--json"))[
        "lease"
    ]
    h1("token", "add", "reader", "--role", "read")
    for words, cause in (
        ("release db", "on h2"),
        (f"release db --lease {lease['lease']}", "on h2"),
        (f"release db {lease['address']}", "on h2"),
        (f"release {lease['address']}", "is an address, not an id"),
        (f"release typo --lease {own}", "of here: check the id"),
        (f"release here 10.32.9.9 --lease {own}", "of here: check the id"),
        (f"release engine --lease {lent}", "first run `give it up`"),
        ("network remove vms", "is a pool"),
        ("range add 10.32.0.0/17 --yes", "overlaps"),
        ("machine detach none 10.32.0.9", "there is no machine"),
        ("token add reader --role admin", "exists with the role read"),
        ("token revoke 0123456789ab", "knows no token"),
    ):
        assert cause in h1.error(*words.split(), "--if-needed")["message"]
    assert h2("lookup", "db").strip() == f"{lease['address']}/16"


def test_a_host_that_has_not_found_its_ring_calls_nothing_done(tmp_path: Path, capsys) -> None:
    with running(tmp_path, "h1", "--init", "observer", f"127.0.0.1:{free_port()}") as (daemon, _):
        for words in "release db", "release --user bob", "machine remove m1", "conflicts resolve 10.32.0.9 --yes":
            assert Shell(capsys, daemon).error(*words.split(), "--if-needed")["code"] == "not_ready"


def test_a_release_with_the_number_spares_the_next_lease_of_the_id(h1: Shell) -> None:
    old = json.loads(h1("allocate", "vm", "--json"))["lease"]
    release = "release", "vm", "--lease", old, "--if-needed"
    twice(h1, *release)
    new = h1("allocate", "vm")

    assert json.loads(h1(*release, "--json")) == {"changed": False}
    for unset in "", " ", "null", "10.32.0.1":
        h1("release", "vm", "--lease", unset, status=2)
    assert h1("lookup", "vm") == new


def test_a_second_token_of_one_name_is_named_and_then_needs_its_id(h1: Shell) -> None:
    first, second = (json.loads(h1("token", "add", "deploy", "--role", "read", "--json")) for _ in range(2))
    assert f"a further token called deploy, beside {first['id']}" in h1.err
    assert (first["same_name"], second["same_name"]) == ([], [first["id"]])

    assert "2 tokens are called deploy" in h1.error("token", "revoke", "deploy")["message"]
    twice(h1, "token", "revoke", first["id"])
    assert second["id"] in h1("token", "revoke", "deploy")


def test_a_missing_token_is_not_done_while_a_silent_host_may_have_it(tmp_path: Path, capsys) -> None:
    first = f"127.0.0.1:{free_port()}"
    with running(tmp_path, "h1", "--listen", first) as (daemon, client):
        client.prime()
        with running(tmp_path, "h2", "--init", "observer", first) as (_, other):
            other.allocate("c1")
        error = Shell(capsys, daemon).error("token", "revoke", "deploy", "--if-needed")
    assert (error["code"], error["hosts"]) == ("not_ready", ["h2"])


def test_an_error_is_one_object_with_the_code_and_details_of_http(h1: Shell, tmp_path: Path, capsys) -> None:
    h1("claim", "owner", "10.32.0.200/16")
    taken = h1.error("claim", "other", "10.32.0.200/16")
    assert (taken["code"], taken["holder"]["id"]) == ("in_use", "owner")
    assert h1.error("lookup", "nobody")["code"] == "not_found"
    for words in "claim c1", "leave", "remove-peer", "nonsense":
        assert h1.error(*words.split(), status=2)["code"] == "bad_request"
    for words in ["status"], ["why", "web-42"]:
        assert Shell(capsys, None).error(*words, "--socket", str(tmp_path / "none"), status=3)["code"] == "unreachable"


def test_lookup_and_why_take_a_leased_name_on_any_host(h1: Shell, h2: Shell) -> None:
    h1("names", "add", "webs", "web-[0-9][0-9]", "--pool", "web")
    h1("names", "claim", "web-42", "shop")
    h1("names", "claim", "web-43", "blog")

    for host in h1, h2:
        assert host("lookup", "WEB-42") == "10.32.5.42/24\n"
        assert json.loads(host("why", "web-42", "--json"))["leases"][0]["id"] == "shop"
    assert h2("lookup", "web-44", status=1) == ""
    assert "no lease has that id or name" in h2.error("why", "web-44", status=2)["message"]
    h1("claim", "web-43", "10.32.0.201/16")
    assert h1("lookup", "web-43") == "10.32.0.201/16\n", "an id comes before a name"


def test_peers_shows_the_release_of_each_host(h1: Shell) -> None:
    assert [one["release"] for one in json.loads(h1("peers", "--json"))["peers"]] == [__version__]
    assert h1("peers").splitlines()[1].split()[-1] == __version__


@pytest.mark.skipif(not shutil.which("jq"), reason="needs jq")
def test_the_examples_of_the_manual_print_what_it_shows(tmp_path: Path) -> None:
    page = (TESTS.parent / "docs/scripts.md").read_text()
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    with running(tmp_path, "host1") as (daemon, _):
        for block in re.findall(r"```console\n(.*?)```", page, re.DOTALL):
            lines = block.splitlines()
            script = "\n".join(line[2:] for line in lines if line.startswith("$ "))
            environment = {**os.environ, "PATH": path, "RINGIPAM_SOCKET": str(daemon.socket)}
            output = subprocess.run(
                ["sh", "-c", f"exec 2>&1\n{script}"],
                env=environment,
                cwd=tmp_path,
                capture_output=True,
                text=True,
                check=False,
            ).stdout
            shown = "\n".join(line for line in lines if not line.startswith("$ "))
            assert re.fullmatch(re.escape(shown).replace("…", ".*"), output.strip()), output
