"""The output of the commands, and their exit status (docs/cli.md)."""

import json
import os
import re
import subprocess
import sys
from io import BytesIO, TextIOWrapper
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace

import pytest
from asking import FakeNode
from msgspec.structs import replace
from running import Run

from ringipam.api.leases import AllocateAll, Leases
from ringipam.errors import NoSpaceError, StoreError
from ringipam.model.address import parse_address, parse_cidr
from ringipam.model.lease import ALSO_ON, OUTRUN, TICKET, VIA


def test_allocate_claim_and_lookup_print_one_address_a_line(run: Run, book: FakeNode) -> None:
    assert run("allocate", "c1").out == "10.32.0.1/12\n"
    assert run("allocate", "c1").out == "10.32.0.1/12\n"
    assert run("claim", "c1", "10.32.0.9/12").out == "10.32.0.9/12\n"
    assert run("allocate", "c1", "--subnet", "10.32.4.0/24", "--timeout", "5").out == "10.32.4.1/24\n"
    found = run("lookup", "c1")
    assert (found.status, found.out) == (0, "10.32.0.1/12\n10.32.0.9/12\n10.32.4.1/24\n")


def test_a_claim_that_looks_like_a_block_says_that_it_is_none(run: Run, book: FakeNode) -> None:
    assert "allocate ID --block 29 --subnet 10.32.0.8/29" in run("claim", "vm1", "10.32.0.8/29").err
    assert run("claim", "c1", "10.32.0.17/29").err == ""
    assert run("claim", "c2", "10.32.0.32/32").err == ""


def test_a_second_pool_is_not_dropped_in_silence(run: Run, book: FakeNode) -> None:
    assert "only the last --pool counts" in run("allocate", "c1", "--pool", "a", "--pool", "b").err
    assert [verb.pool for verb in book.asked] == ["b"]


def test_an_address_of_each_of_several_subnets_is_one_request(run: Run, book: FakeNode) -> None:
    subnets = ("--subnet", "10.32.4.0/24", "--subnet", "fd00:32::/64")

    done = run("allocate", "c1", *subnets)
    as_json = json.loads(run("allocate", "c1", *subnets, "--json").out)

    assert (done.status, done.out) == (0, "10.32.4.1/24\nfd00:32::1/64\n")
    assert [lease["address"] for lease in as_json["leases"]] == ["10.32.4.1", "fd00:32::1"]
    assert [type(verb) for verb in book.asked if not isinstance(verb, Leases)] == [AllocateAll, AllocateAll]


def test_lookup_of_an_unknown_id_says_so_and_fails(run: Run, book: FakeNode) -> None:
    done = run("lookup", "c9")

    assert (done.status, done.out, done.err) == (1, "", "ringipam: no addresses for c9\n")


@pytest.mark.parametrize("labels", [{TICKET: f"1f {OUTRUN} 1"}, {ALSO_ON: "h1"}])
def test_lookup_warns_of_a_claim_by_routes_whose_address_another_host_has(
    run: Run, book: FakeNode, labels: dict[str, str]
) -> None:
    run("claim", "db", "10.32.0.9/12")
    book.leases = {key: lease.changed(labels) for key, lease in book.leases.items()}

    assert "another host may use 10.32.0.9 too" in run("lookup", "db").err


def test_the_gateways_of_cni_and_docker_are_not_released_together(run: Run, book: FakeNode) -> None:
    for address in "10.32.0.5/28", "10.32.0.8/28":
        run("claim", "c1", address)
    holder, leases = "gateway:10.32.0.0/28", zip(book.leases.items(), ("cni", "docker"), strict=True)
    book.leases = {key: replace(lease, id=holder, labels={VIA: via}) for (key, lease), via in leases}

    assert "10.32.0.5 for cni and 10.32.0.8 for docker: name the address" in run("release", holder).err
    assert run("release", holder, "10.32.0.5").status == 0
    assert run("lookup", holder).out == "10.32.0.8/28\n"


def test_release_frees_everything_or_one_address(run: Run, book: FakeNode) -> None:
    run("allocate", "c1")
    run("claim", "c1", "10.32.0.9/12")

    assert run("release", "c1", "10.32.0.9").status == 0
    assert run("lookup", "c1").out == "10.32.0.1/12\n"
    assert run("release", "c1").status == 0
    assert not book.leases


def test_users_and_machines_are_named_by_options(run: Run, book: FakeNode) -> None:
    run("allocate", "--user", "bob")
    run("allocate", "--machine", "m1", "--mac", "02:00:5E:10:00:01")
    run("claim", "--user", "bob", "10.32.0.9/12")

    assert {lease.id for lease in book.leases.values()} == {"user:bob", "machine:m1@02:00:5e:10:00:01"}
    assert run("release", "--user", "bob", "10.32.0.9").status == 0
    assert run("lookup", "--user", "bob").out == "10.32.0.1/12\n"


def test_release_of_an_unknown_id_says_so_and_fails(run: Run, book: FakeNode) -> None:
    done = run("release", "c9")

    assert (done.status, done.out, done.err) == (1, "", "ringipam: no addresses for c9\n")


def test_json_is_a_lease_or_a_list_of_leases(run: Run, book: FakeNode) -> None:
    lease = json.loads(run("allocate", "c1", "--json").out)

    assert (lease["address"], lease.pop("changed")) == ("10.32.0.1", True)
    assert json.loads(run("claim", "c1", "10.32.0.1/12", "--json").out) == {**lease, "changed": False}
    assert json.loads(run("lookup", "c1", "--json").out) == {"leases": [lease]}
    assert json.loads(run("list", "--json").out) == {"leases": [lease]}
    assert json.loads(run("release", "c1", "--json").out) == {"leases": [lease], "changed": True}
    assert json.loads(run("list", "--json").out) == {"leases": []}


def test_list_shows_who_where_and_since_when_in_columns(run: Run, book: FakeNode) -> None:
    run("claim", "a-longer-name", "10.32.0.10/12")
    run("allocate", "c1")

    lines = run("list").out.splitlines()

    assert lines[0].split() == ["ADDRESS", "ID", "HOST", "SINCE", "CLASS", "SUBNET"]
    assert lines[1].split()[:3] == ["10.32.0.1/12", "c1", "host1"]
    assert "2026-11-21 09:00:00Z" in lines[1]
    assert [line.index("host1") for line in lines[1:]] == [lines[0].index("HOST")] * 2


def test_an_incomplete_list_says_whose_leases_are_missing(run: Run, book: FakeNode) -> None:
    done = run("list", "--cluster", "--json")

    assert done.status == 0
    assert json.loads(done.out) == {
        "leases": [],
        "unreachable": ["host9"],
        "copied": [{"host": "host3", "age_s": 75}],
    }
    assert done.err.splitlines() == [
        "ringipam: host3 cannot be reached: its leases as of 1 min ago",
        "ringipam: incomplete: the leases of host9 are missing, as no host that has them can be reached",
    ]


@pytest.mark.parametrize("view", ["status", "ring", "peers", "conflicts"])
def test_views_as_json_are_what_the_daemon_says(run: Run, book: FakeNode, view: str) -> None:
    keys = {
        "status": {
            *("peer", "ranges", "subnet", "cluster", "state", "reason", "serving", "leases", "owned", "free"),
            *("range_free", "copies", "routes", "slow_commit_s", "guests_without_link", "data_dir"),
            *("peers", "pending", "warnings"),
        },
        "ring": {"ranges", "cluster", "tokens"},
        "peers": {"peers"},
        "conflicts": {"conflicts"},
    }

    done = run(view, "--json")

    assert done.status == 0
    assert json.loads(done.out).keys() == keys[view]


def test_status_is_a_short_summary(run: Run, book: FakeNode) -> None:
    out = run("status").out

    assert "host1 (uid 3f9a)" in out
    assert "524,288 addresses owned here" in out
    assert "2 alive, 0 suspect, 1 dead" in out
    assert "c7 in 10.32.4.0/24, for host2" in out
    assert "warning  the clock went backwards" in out
    assert "next" not in out


@pytest.mark.parametrize("state", ["electing", "no_space", "refusing", "left", "fenced"])
def test_status_says_why_the_node_does_not_issue_and_what_to_do_next(run: Run, book: FakeNode, state: str) -> None:
    book.state = state

    out = run("status").out

    assert f"{state}: waits for host2" in out
    assert "\nnext " in out


def test_ring_peers_and_conflicts_are_tables(run: Run, book: FakeNode) -> None:
    assert "10.32.0.0  10.47.255.255  1,048,576  host1.3f9a" in run("ring").out
    assert "host2  77c1  192.0.2.2:6783  alive" in run("peers").out
    assert "3 s ago" in run("peers").out
    conflicts = run("conflicts").out
    assert "host1.3f9a, host2.77c1" in conflicts
    assert conflicts.endswith("move one of the two\n")


def test_every_range_is_shown(run: Run, book: FakeNode) -> None:
    lines = run("status").out.splitlines()

    assert [line.split()[0] for line in lines] == [
        *("peer", "state", "range", "range", "subnet", "cluster", "leases", "copies", "peers", "waiting", "warning")
    ]
    assert "range    10.32.0.0/12: 524,288 addresses owned here, 524,286 of them free" in lines
    assert "range    fd00:32::/64: 2^63 addresses owned here, 9.2e18 of them free" in lines
    assert run("ring").out.startswith("10.32.0.0/12, fd00:32::/64, cluster 6f1c, 1 token\n")
    assert "4,096 + 2^63  4,000 + 2^63" in run("peers").out
    assert re.search(r"\nOWNED and FREE count the addresses of each range, .*: 10\.\S+ \+ fd\S+\n", run("peers").out)


def test_prime_connect_and_forget_are_quiet(run: Run, book: FakeNode) -> None:
    for command in (["prime", "--timeout", "2"], ["connect", "host2:6783"], ["forget", "host2"]):
        done = run(*command)
        assert (done.status, done.out, done.err) == (0, "", ""), command


@pytest.mark.parametrize(
    "error", [NoSpaceError("no free address:\nhost2 owns 128"), StoreError("no free address: host2 owns 128")]
)
def test_a_refusal_is_one_line_on_stderr_and_exit_status_1(run: Run, book: FakeNode, error: Exception) -> None:
    book.refusal = error

    done = run("allocate", "c1")

    assert (done.status, done.out, done.err) == (1, "", "ringipam: no free address: host2 owns 128\n")


def test_no_daemon_is_one_line_on_stderr_and_exit_status_3(run: Run, tmp_path: Path) -> None:
    done = run("lookup", "c1", "--socket", str(tmp_path / "nobody"))

    assert (done.status, done.out) == (3, "")
    assert done.err.startswith(f"ringipam: no daemon answers at {tmp_path}/nobody")
    assert done.err.count("\n") == 1


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to be another user")
@pytest.mark.parametrize(
    ("directory", "mode", "said"),
    [
        (0o755, 0o600, "you may not use {}, the socket of the system's daemon: run this with sudo"),
        (0o700, 0o600, "you may not use {}, the socket of the system's daemon: run this with sudo"),
        (0o755, 0o666, "for the system's daemon, add --socket {}"),
        (0o755, None, "no daemon answers at"),
    ],
)
def test_a_user_is_told_of_the_daemon_of_the_system(
    run: Run, monkeypatch: pytest.MonkeyPatch, directory: int, mode: int | None, said: str
) -> None:
    with TemporaryDirectory() as name:  # other users cannot enter `tmp_path`
        Path(name).chmod(0o755)
        system = Path(name, "system/ringipam.sock")
        system.parent.mkdir()
        system.parent.chmod(directory)
        if mode is not None:
            system.touch()
            system.chmod(mode)
        monkeypatch.setattr("ringipam.client.daemon.SYSTEM_SOCKET", system, raising=False)
        monkeypatch.setenv("XDG_RUNTIME_DIR", name)
        monkeypatch.delenv("RINGIPAM_SOCKET", raising=False)
        run("status", "--socket", f"{name}/other")  # the other user may not be able to import modules
        os.seteuid(65_534)
        try:
            by_default, named = run("status"), run("status", "--socket", f"{name}/other")
        finally:
            os.seteuid(0)

    assert (by_default.status, named.status) == (3, 3)
    assert by_default.err.startswith(f"ringipam: {said.format(system)}")
    assert named.err.startswith("ringipam: no daemon answers at")


def test_the_option_comes_before_the_environment(run: Run, book: FakeNode, tmp_path: Path) -> None:
    assert run("list", "--socket", str(tmp_path / "nobody")).status == 3
    assert run("list").status == 0


@pytest.mark.parametrize(
    "arguments",
    [
        [],
        ["fly"],
        ["allocate"],
        ["allocate", "two words"],
        ["allocate", "c1", "--subnet", "10.32.0.1/24"],
        ["allocate", "c1", "--subnet", "10.32.0.0/24", "--subnet", "fd00::1/64"],
        ["allocate", "c1", "--timeout", "0"],
        ["allocate", "c1", "--timeout", "nan"],
        ["allocate", "c1", "--frobnicate"],
        ["claim", "c1"],
        ["claim", "c1", "10.32.0.9/"],
        ["release", "c1", "there"],
        ["allocate", "c1", "--user", "bob"],
        ["allocate", "c1", "--mac", "02:00:5e:10:00:01"],
        ["allocate", "--machine", "m1", "--mac", "02-00"],
        ["allocate", "--machine", "m1@rack2"],
        ["release", "--user", "bob", "10.32.0.9", "10.32.0.10"],
        ["leave"],
        ["remove-peer", "host2", "--off"],
    ],
)
def test_wrong_usage_is_one_line_on_stderr_and_exit_status_2(run: Run, arguments: list[str]) -> None:
    done = run(*arguments)

    assert (done.status, done.out) == (2, "")
    assert done.err.startswith("ringipam: ")
    assert done.err.count("\n") == 1


@pytest.mark.parametrize("arguments", [["--help"], ["allocate", "--help"], ["launch", "--help"], ["--version"]])
def test_help_and_version_are_shown(run: Run, arguments: list[str]) -> None:
    done = run(*arguments)

    assert done.status == 0
    assert "ringipam" in done.out


def test_a_reader_that_has_seen_enough_is_no_error(book: FakeNode) -> None:
    for number in range(2000):
        book.put(f"c{number}", parse_address("10.32.0.1") + number, parse_cidr("10.32.0.0/12"))
    read, write = os.pipe()
    os.close(read)

    done = subprocess.run([sys.executable, "-m", "ringipam", "list"], stdout=write, stderr=subprocess.PIPE, check=False)

    os.close(write)
    assert (done.returncode, done.stderr) == (0, b"")


def test_ctrl_c_while_a_command_is_being_imported_prints_nothing() -> None:
    program = """
import signal, sys
from ringipam.__main__ import main

def interrupt(event, arguments):
    if event == "import" and arguments[0] == "argparse":
        signal.raise_signal(signal.SIGINT)

signal.signal(signal.SIGINT, signal.default_int_handler)
sys.addaudithook(interrupt)
sys.exit(main())
"""

    done = subprocess.run([sys.executable, "-c", program], capture_output=True, timeout=60)

    assert (done.returncode, done.stderr) == (130, b"")


def test_a_command_imports_nothing_that_only_the_daemon_needs(book: FakeNode) -> None:
    heavy = {"trio", "cryptography", "msgpack", "sortedcontainers", "asyncio", "logging", "ringipam.model.config"}
    heavy |= {"prometheus_client"}
    program = f"import sys; from ringipam.cli import main; print(main(['lookup', 'c9']), *{heavy} & set(sys.modules))"

    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)

    assert done.stdout.split() == ["1"]


def test_allocate_loads_no_request_of_a_feature(book: FakeNode) -> None:
    program = "import sys; from ringipam.cli import main; assert main(['allocate', 'c1']) == 0; print(*sys.modules)"

    loaded = subprocess.check_output([sys.executable, "-c", program], text=True)

    assert re.findall(r"ringipam\.features\.\w+\.\w+|\bhashlib", loaded) == []


@pytest.mark.feature("networks")
def test_the_client_of_a_command_loads_the_methods_of_features_when_one_is_used() -> None:
    program = """
from ringipam.terminal.client import CommandClient
client = CommandClient("nowhere")
print("networks" in dir(client), client.networks.__name__, hasattr(client, "netwroks"))
"""

    assert subprocess.check_output([sys.executable, "-c", program], text=True).split() == ["False", "networks", "False"]


def test_reconcile_releases_the_leases_of_those_whom_the_list_does_not_name(
    run: Run, book: FakeNode, tmp_path: Path
) -> None:
    for holder in ("c1", "c2", "c3"):
        run("allocate", holder)
    (tmp_path / "ids").write_text("# docker ps -aq --no-trunc\n\n  c1  \nc7\n")

    planned = run("reconcile", "--live-ids", str(tmp_path / "ids"), "--dry-run")
    kept = run("reconcile", "--live-ids", str(tmp_path / "ids"), "--label", "runtime=a")
    young = run("reconcile", "--live-ids", str(tmp_path / "ids"), "--older-than", "3600", "--json")
    done = run("reconcile", "--live-ids", str(tmp_path / "ids"))

    assert planned.out == "would release 10.32.0.2/12 of c2\nwould release 10.32.0.3/12 of c3\n"
    assert (kept.status, kept.out) == (0, "")
    assert json.loads(young.out) == {"leases": [], "changed": False}
    assert done.out == planned.out.replace("would release", "released")
    assert [lease.id for lease in book.leases.values()] == ["c1"]


def test_reconcile_reads_standard_input(run: Run, book: FakeNode, monkeypatch: pytest.MonkeyPatch) -> None:
    run("allocate", "c1")
    run("allocate", "c2")
    monkeypatch.setattr("sys.stdin", TextIOWrapper(BytesIO(b"c2\n")))

    released = json.loads(run("reconcile", "--live-ids", "-", "--json").out)["leases"]

    assert [lease["id"] for lease in released] == ["c1"]


def test_an_empty_list_releases_everything_only_if_that_is_meant(
    run: Run, book: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    run("allocate", "c1")

    monkeypatch.setattr("sys.stdin", TextIOWrapper(BytesIO(b"# nobody\n")))
    refused = run("reconcile", "--live-ids", "-")
    left = len(book.leases)
    looked = run("reconcile", "--live-ids", os.devnull, "--dry-run")
    meant = run("reconcile", "--live-ids", os.devnull, "--yes")

    assert (refused.status, refused.out, left) == (2, "", 1)
    assert "the list has no id at all" in refused.err
    assert looked.out == "would release 10.32.0.1/12 of c1\n"
    assert meant.out == "released 10.32.0.1/12 of c1\n"


@pytest.mark.parametrize("content", [b"c1\nCONTAINER ID   IMAGE\n", b"c1\n" + b"x" * 257, b"\xff\xfec", b"c\x001"])
def test_a_list_that_is_no_list_of_ids_is_refused_and_changes_nothing(
    run: Run, book: FakeNode, tmp_path: Path, content: bytes
) -> None:
    run("allocate", "c9")
    (tmp_path / "ids").write_bytes(content)

    done = run("reconcile", "--live-ids", str(tmp_path / "ids"), "--yes")

    assert (done.status, done.out, done.err.count("\n")) == (1, "", 1)
    assert book.leases


@pytest.mark.parametrize(
    "arguments",
    [
        ["reconcile"],
        ["reconcile", "--live-ids", "-", "--older-than", "-1"],
        ["reconcile", "--live-ids", "-", "--older-than", "nan"],
        ["reconcile", "--live-ids", "-", "--older-than", "a while"],
        ["reconcile", "--live-ids", "-", "--label", "runtime"],
    ],
)
def test_wrong_usage_of_reconcile_is_one_line_and_changes_nothing(
    run: Run, book: FakeNode, arguments: list[str]
) -> None:
    done = run(*arguments)

    assert (done.status, done.out, done.err.count("\n")) == (2, "", 1)
    assert not book.asked


def test_a_list_that_cannot_be_read_is_named(run: Run, book: FakeNode, tmp_path: Path) -> None:
    done = run("reconcile", "--live-ids", str(tmp_path / "none"))

    assert (done.status, done.err) == (
        1,
        f"ringipam: cannot read the ids in {tmp_path}/none: No such file or directory\n",
    )


def test_reconcile_counts_the_time_in_which_it_waits(run: Run, book: FakeNode, monkeypatch: pytest.MonkeyPatch) -> None:
    moments = iter([0.0, 66.0])
    monkeypatch.setattr("ringipam.cli.leases.time", SimpleNamespace(monotonic=lambda: next(moments)))

    run("reconcile", "--live-ids", os.devnull, "--older-than", "60", "--yes")

    assert book.asked[-1].older_than_ms == 126_000


def test_reconcile_keeps_the_containers_of_all_its_lists(run: Run, book: FakeNode, tmp_path: Path) -> None:
    for holder in ("c1", "c2", "c3"):
        run("allocate", holder)
        (tmp_path / holder).write_text(holder)

    run("reconcile", "--live-ids", str(tmp_path / "c1"), "--live-ids", str(tmp_path / "c2"))

    assert [lease.id for lease in book.leases.values()] == ["c1", "c2"]
