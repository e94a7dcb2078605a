"""The files that docs/operations/backups.md says to save bring a lone host's claims, users, machines and plan back."""

import json
import re
import shlex
import shutil
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from import_previews import addresses, notes, planned, proposed, saved
from process import Daemon
from running import Run

from ringipam import Client, Config, RingIpamError, open_host

type Launch = Callable[..., tuple[Daemon, Client]]

PAGE = Path(__file__).parents[3] / "docs/operations/backups.md"
PLAN = {
    "pool": {
        "office": {"cidr": "10.41.0.0/24", "managed": False, "description": "first floor"},
        "lab": {"cidr": "10.42.0.0/24"},
    }
}
LEASE = {"lease": "1", "id": "printer", "address": "10.41.0.9", "prefix_len": 24, "class": "static", "host": "h1"}


def follow(run: Run, block: int, directory: Path) -> str:
    """Run the commands of one of the page's examples, and return what they print."""
    commands = re.findall(r"```console\n(.*?)```", PAGE.read_text(), re.DOTALL)[block]
    printed = ""
    for line in commands.replace("/srv/backup", str(directory)).strip().splitlines():
        command, _, file = line.strip().removeprefix("$ ringipam ").partition(" > ")
        done = run(*shlex.split(command))
        assert done.status == 0, done
        printed += done.out
        if file:
            Path(file).write_text(done.out, encoding="utf-8")
    return printed


def fill(client: Client) -> None:
    client.prime()
    client.apply(PLAN)
    client.claim("router", "10.32.0.20/12", labels={"rack": "a", "description": "in the cellar"})
    client.claim("printer", "10.41.0.9/24")
    client.allocate("user:ada", pool="lab")
    client.allocate("web")
    client.allocate("vms", block=28)
    client.add_machine("nas", "02:00:5e:10:00:01", "the grey one")
    client.claim("machine:nas", "10.42.0.30/24")
    client.claim("machine:nas@02:00:5e:10:00:02", "10.42.0.31/24")
    client.claim("user:gone", "10.42.0.40/24")
    client.release("user:gone")


def leases(client: Client) -> set[str]:
    shown = (lease.as_json() | {"lease": "", "since": ""} for lease in client.leases(cluster=True))
    return {json.dumps(lease, sort_keys=True) for lease in shown}


def lose_disk(daemon: Daemon, launch: Launch) -> Client:
    daemon.kill()
    shutil.rmtree(daemon.data)
    return launch()[1]


@pytest.mark.feature("machines")
def test_the_page_leads_from_a_lost_disk_to_all_that_the_host_had(run: Run, launch: Launch, tmp_path: Path) -> None:
    daemon, client = launch()
    fill(client)
    client.add_machine("unboxed", "02:00:5e:10:00:03", "has no address yet")
    client.attach("nas", client.lookup("user:ada")[0].address)
    before = leases(client), client.machines(), client.plan()["plan"]
    follow(run, 0, tmp_path)

    client = lose_disk(daemon, launch)
    printed = follow(run, 1, tmp_path)

    assert "+ machine unboxed: 02:00:5e:10:00:03" in printed
    assert "Unless you have applied it already" in printed
    assert run(*proposed(printed, "machine attach")).status == 0
    assert (leases(client), client.machines(), client.plan()["plan"]) == before
    assert len(before[0]) == 7
    for file in "host1.db", "leases.json":
        assert "no changes" in run("import", tmp_path / file, "--yes").out


@pytest.mark.feature("machines")
def test_the_list_in_json_brings_the_leases_back(run: Run, launch: Launch, tmp_path: Path) -> None:
    daemon, client = launch()
    fill(client)
    before = leases(client)
    follow(run, 0, tmp_path)

    client = lose_disk(daemon, launch)
    assert run("apply", tmp_path / "plan.toml", "--yes").status == 0
    assert run("import", tmp_path / "leases.json", "--yes").status == 0

    assert leases(client) == before


def test_a_backup_is_of_the_daemon_that_the_socket_names(run: Run, launch: Launch, tmp_path: Path) -> None:
    first, client = launch()
    client.claim("printer", "10.32.0.20/12")
    launch(name="h2")

    assert run("backup", tmp_path / "copy", "--socket", first.socket).status == 0

    assert [lease["id"] for lease in planned(run, tmp_path / "copy")["addresses"]] == ["printer"]
    assert "may lack its latest data" in run("import", first.data / "ringipam.db").err
    (tmp_path / "cut").write_bytes((tmp_path / "copy").read_bytes()[:9_000])
    assert "cut as a backup" in run("import", tmp_path / "cut").err


def test_a_daemon_names_its_directory_after_that_was_deleted(run: Run, launch: Launch, tmp_path: Path) -> None:
    daemon, client = launch()
    client.claim("printer", "10.32.0.20/12")
    shutil.rmtree(daemon.data)
    with pytest.raises(RingIpamError):
        client.allocate("refused", timeout=1)

    assert run("backup", tmp_path / "copy").status == 0

    other = launch(name="h2")[1]
    assert run("import", tmp_path / "copy", "--yes").status == 0
    assert [lease.id for lease in other.leases()] == ["printer"]


def test_status_works_for_a_directory_whose_name_is_not_utf_8(tmp_path: Path) -> None:
    directory = tmp_path / "d\udcff"
    config = Config("10.32.0.0/24", data_dir=directory, socket=tmp_path / "s", listen="127.0.0.1:0", routes="off")

    with open_host(config) as host:
        assert host.status()["data_dir"] == f"{tmp_path}/d\\xff"


@pytest.mark.parametrize("socket", ["missing", "http://127.0.0.1:1"])
def test_no_other_data_are_copied_for_a_socket_without_a_local_daemon(run: Run, tmp_path: Path, socket: str) -> None:
    done = run("backup", tmp_path / "copy", "--socket", socket.replace("missing", str(tmp_path / "missing")))

    assert done.status != 0
    assert "there is no database" not in done.err
    assert not (tmp_path / "copy").exists()


@pytest.mark.usefixtures("empty")
@pytest.mark.parametrize("options", [{}, {"indent": 4, "sort_keys": True}], ids=["one line", "sorted"])
def test_a_list_in_json_says_what_it_lacks(run: Run, tmp_path: Path, options: dict[str, int]) -> None:
    text = json.dumps({"leases": [LEASE], "unreachable": ["h3"], "copied": []}, **options)

    plan = planned(run, saved(tmp_path, text))

    assert addresses(plan) == ["static 10.41.0.9/24 printer"]
    assert "may lack leases of h3" in notes(plan)


@pytest.mark.usefixtures("empty")
def test_the_file_of_a_repair_is_read_with_its_lasting_leases(run: Run, tmp_path: Path) -> None:
    user = LEASE | {"id": "user:ada", "address": "10.41.0.10", "class": "user"}

    plan = planned(run, saved(tmp_path, json.dumps({"leases": [LEASE], "lasting": [user]})))

    assert addresses(plan) == ["static 10.41.0.9/24 printer", "user 10.41.0.10/24 user:ada"]


def test_another_database_is_refused(run: Run, tmp_path: Path) -> None:
    with closing(sqlite3.connect(tmp_path / "other.db")) as db:
        db.execute("CREATE TABLE hosts (address TEXT)")

    assert "other.db as a backup" in run("import", tmp_path / "other.db").err
