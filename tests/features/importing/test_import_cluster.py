"""What `import` does to real daemons: all or nothing, once, and back from their own lists."""

import csv
import io
import json
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock

import openpyxl
import pytest
from import_samples import SAMPLES, Launch
from ports import free_port
from process import Daemon
from running import Run

from ringipam import Client
from ringipam.api.leases import LeaseList
from ringipam.features.importing.changes import decide
from ringipam.features.importing.formats import read
from ringipam.features.importing.found import Choices
from ringipam.features.importing.transfer import look_at
from ringipam.node.boot_id import BOOT_ID, boot_id

pytestmark = pytest.mark.long


def held(client: Client) -> set[tuple[object, ...]]:
    leases = client.leases(cluster=True)
    return {(one.id, one.interface, one.class_, *sorted(one.labels.items())) for one in leases}


def two_hosts(launch: Launch, *of_h1: str) -> tuple[tuple[Daemon, Client], tuple[Daemon, Client]]:
    """h1 owns the lower half of the range, and h2 the one from 10.40.0.0 on. Commands use h1."""
    listen = f"127.0.0.1:{free_port()}"
    second = launch("--listen", listen, "--init", "seed=h1,h2", name="h2")
    first = launch(*of_h1, "--init", "seed=h1,h2", listen)
    first[1].allocate("user:ready", "10.33.0.0/24")  # waits until both know each other
    first[1].release("user:ready")
    return first, second


def test_an_import_asks_and_its_repetition_changes_nothing(launch: Launch, run: Run) -> None:
    _, client = launch()
    assert run("import", SAMPLES / "office.csv").status == 2, "there is no terminal to ask on"
    assert (client.leases(), client.plan()["plan"]) == ([], {})

    for name, new in (("office.csv", "2 pools, 2 devices, 2 machine leases"), ("keepalived.conf", "2 groups")):
        done = run("import", SAMPLES / name, "--yes")
        assert done.out.splitlines()[-2:] == [f"new: {new}; there already: 0; left out: 0", "imported"], done
        before = client.leases(), client.plan(), client.machines()
        assert run("import", SAMPLES / name).out.splitlines()[-1] == "no changes"
        assert (client.leases(), client.plan(), client.machines()) == before

    assert [(one["machine"], one["mac"], one["addresses"]) for one in client.machines()["machines"]] == [
        ("build1", "02:00:5e:10:00:02", ["10.42.0.5"]),
        ("nas1", "02:00:5e:10:00:01", ["10.41.0.30"]),
    ]
    assert client.lookup("printer1")[0].labels == {"description": "Second floor, left"}


def test_a_taken_address_stops_everything_unless_it_is_left_out(launch: Launch, run: Run) -> None:
    _, client = launch()
    client.claim("other", "10.41.0.21/24")

    refused = run("import", SAMPLES / "office.csv", "--yes")
    assert refused.status == 1
    assert "office.csv:3: 10.41.0.21 of camera1 is in use by other on h1" in refused.out
    assert [lease.id for lease in client.leases()] == ["other"]

    assert run("import", SAMPLES / "office.csv", "--yes", "--partial").status == 0
    assert {lease.id for lease in client.leases()} == {"other", "printer1", "machine:nas1", "machine:build1"}


def test_the_address_of_a_tunnel_is_left_to_its_host(launch: Launch, run: Run, tmp_path: Path) -> None:
    _, first = launch()
    first.claim("renamed", "10.41.0.9/24")
    (path := tmp_path / "leases.csv").write_text(run("list", "--csv").out.replace("renamed", "gateway:tunnel"))
    _, second = launch(directory="anew")

    assert "h1 leases the address of its tunnel by itself" in run("import", path, "--yes").out
    assert not second.leases()


@pytest.mark.parametrize("kind", ["csv", "xlsx"])
def test_a_list_is_read_again_and_has_no_formula(launch: Launch, run: Run, tmp_path: Path, kind: str) -> None:
    _, first = launch()
    formulas = ["=1+1", "+1", "-1", "@A1", "'=1", "''-", "'a"]
    for holder in (*formulas, "_", "user:ann"):
        first.allocate(holder, labels={"description": '=HYPERLINK("x"), Köln'})
    first.allocate("inside", first.allocate("block", block=28).subnet)
    assert run("import", SAMPLES / "dhcpd.conf", "--yes", "--no-pools").status == 0
    first.claim("machine:nas1@02:00:5e:10:00:09", "10.41.0.9/24")
    first.claim("six", "fd00:41::9/64")

    path = tmp_path / f"leases.{kind}"
    if kind == "csv":
        path.write_text(text := run("list", "--csv").out)
        assert not [cell for row in csv.reader(io.StringIO(text)) for cell in row if cell[0] in "=+-@"]
    else:
        assert run("list", "--xlsx", path).status == 0
        cells: list[Any] = [cell for row in openpyxl.load_workbook(path).active for cell in row]
        assert {cell.data_type for cell in cells} == {"s", "n"}
        assert {cell.value for cell in cells} >= {"=1+1", "+1", "-1", "@A1"}
    assert "Köln" in (text if kind == "csv" else "".join(str(cell.value) for cell in cells))
    assert run("import", path).out.splitlines()[-1] == "no changes"

    _, second = launch(directory="anew")
    assert run("import", path, "--yes").status == 0
    assert held(second) == held(first)
    assert [(one["machine"], one["mac"]) for one in second.machines()["machines"]] == [
        ("build1", "02:00:5e:10:00:02"),
        ("nas1", "02:00:5e:10:00:01"),
    ]


def test_addresses_of_another_host_come_in_one_piece_and_outlive_the_importer(
    launch: Launch, run: Run, tmp_path: Path
) -> None:
    (daemon, first), (_, second) = two_hosts(launch)
    (tmp_path / "file").write_text("ip,name\n" + "".join(f"10.41.0.{n}/24,d{n}\n" for n in range(2, 250, 2)))
    tokens = len(first.ring()["tokens"])

    assert run("import", tmp_path / "file", "--yes").status == 0

    assert len(first.ring()["tokens"]) <= tokens + 2
    daemon.kill()
    assert [lease.interface for lease in second.lookup("d248")] == ["10.41.0.248/24"]


def test_a_static_row_is_not_there_already_as_the_lease_of_a_container(
    launch: Launch, run: Run, tmp_path: Path
) -> None:
    _, first = launch()
    address = first.allocate("device").interface
    (tmp_path / "file").write_text(f"ip,name\n{address},device\n")

    done = run("import", tmp_path / "file", "--yes")

    assert (done.status, f"`ringipam claim device {address}`" in done.out + done.err) == (1, True)
    assert run("claim", "device", address).status == 0
    assert run("import", tmp_path / "file").out.endswith("no changes\n")


def test_a_row_without_a_length_does_not_name_a_block_that_is_its_whole_pool(
    launch: Launch, run: Run, tmp_path: Path
) -> None:
    _, client = launch()
    client.apply({"pool": {"pods": {"cidr": "10.34.0.0/24"}}})
    client.allocate("net", pool="pods", block=24)
    (tmp_path / "file").write_text("ip,name\n10.34.0.5,device\n")

    done = run("import", tmp_path / "file", "--yes")

    assert done.status == 1
    assert "lies in the block 10.34.0.0/24 of net" in done.out + done.err


def test_addresses_are_handed_back_only_where_host_local_looks(launch: Launch, run: Run, tmp_path: Path) -> None:
    launch()[1].prime()
    (network := tmp_path / "networks" / "web").mkdir(parents=True)
    assert "nothing to hand back" in run("hand-back", network.parent).err
    (network / "lock").touch()
    (network / "10.44.0.2").write_bytes(b"ours\r\neth0")
    assert run("import", network, "--yes", "--prefix-len", "24").status == 0

    for wrong in (network, tmp_path, tmp_path / "moved" / "web"):
        assert run("hand-back", wrong).status == 1
        assert not (wrong / "web").exists()
    (network / "10.44.0.2").write_bytes(b"other\r\neth0")
    assert "named the container 'other'" in run("hand-back", network.parent).err
    assert (network / "10.44.0.2").read_bytes() == b"ours\r\neth0"


def test_the_lease_of_a_container_that_was_restarted_is_renewed(launch: Launch, run: Run, tmp_path: Path) -> None:
    _, client = launch()
    labels = {"ringipam.via": "cni", "ringipam.network": "web", "ringipam.boot": "earlier"}
    lease = client.allocate("ours", "10.44.0.0/24", labels=labels)
    (network := tmp_path / "web").mkdir()
    (network / "lock").touch()
    (network / str(lease.address)).write_bytes(b"ours\r\neth0")

    assert run("import", network, "--yes").out.endswith("imported\n")

    assert client.lookup("ours")[0].labels["ringipam.boot"] == boot_id(BOOT_ID), "or it is released as one of a reboot"
    assert run("import", network).out.endswith("no changes\n")


def test_a_list_from_before_a_reboot_does_not_make_a_container_look_gone(
    launch: Launch, run: Run, tmp_path: Path
) -> None:
    """It may have started again with the same address, and the daemon releases the leases of an earlier boot."""
    labels = {"ringipam.via": "cni", "ringipam.network": "web"}
    then = {"ringipam.boot": "earlier", "ringipam.netns": "/run/netns/gone", "ringipam.netns-id": "4:4026530000"}
    launch()[1].allocate("ours", labels=labels | then)
    (file := tmp_path / "leases.csv").write_text(run("list", "--csv").out)
    _, client = launch(directory="new")
    client.prime()

    assert run("import", file, "--yes").out.endswith("imported\n")

    assert client.lookup("ours")[0].labels == labels | {"ringipam.boot": boot_id(BOOT_ID)}
    assert run("import", file).out.endswith("no changes\n")


def test_a_list_is_utf_8_under_any_locale(launch: Launch, run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    launch()[1].allocate("Köln")
    monkeypatch.setattr("sys.stdout", io.TextIOWrapper(written := io.BytesIO(), "ascii"))
    assert run("list", "--csv").status == 0
    assert "Köln" in written.getvalue().decode()


def test_if_the_daemon_dies_the_command_says_what_remains(launch: Launch, run: Run, tmp_path: Path) -> None:
    daemon, client = launch()
    client.prime()
    client.apply({"pool": {"metal": {"cidr": "10.41.0.0/24", "announce": ["dhcp"]}}})
    (tmp_path / "file").write_text("ip,name,mac\n10.34.0.5/24,device,\n10.41.0.7/24,unserved,02005e100002\n")

    with ThreadPoolExecutor() as pool:
        running = pool.submit(run, "import", tmp_path / "file", "--yes")
        assert any(client.lookup("device") or time.sleep(0.02) for _ in range(1_000))
        daemon.kill()  # while the machine waits for a DHCP server
        done = running.result()

    assert done.status == 3
    assert "Undoing failed too" in done.err
    assert "repeat the command to complete it" in done.err


def test_two_hosts_with_one_subnet_of_host_local_collide(launch: Launch, run: Run, tmp_path: Path) -> None:
    (_, first), (daemon, _) = two_hosts(launch)
    for host, count in (("h2", 2), ("h1", 3)):
        network = tmp_path / f"networks-{host}" / "podman"
        network.mkdir(parents=True)
        (network / "lock").touch()
        for number in range(2, 2 + count):
            (network / f"10.44.0.{number}").write_bytes(f"{host}-c{number}\r\neth0".encode())
    options = "--yes", "--prefix-len", "16"
    assert run("import", tmp_path / "networks-h2", *options, "--socket", daemon.socket).status == 0

    done = run("import", tmp_path / "networks-h1", *options)

    assert done.status == 1
    assert "10.44.0.2 of h1-c2 is in use by h2-c2 on h2" in done.out
    assert "10.44.0.3 of h1-c3 is in use by h2-c3 on h2" in done.out
    assert "restart the listed containers" in done.out
    assert run("import", tmp_path / "networks-h1", *options, "--partial").status == 0
    assert [lease.id for lease in first.leases()] == ["h1-c4"]


def listed(path: Path, *rows: tuple[str, str, str, dict[str, str]]) -> Path:
    """Write what `list --csv` on h1 of another cluster prints: id, ADDRESS/LEN, class and labels."""
    with path.open("w") as file:
        csv.writer(file).writerows(
            [
                ("id", "address", "prefix_len", "class", "host", "labels"),
                *((id_, *at.split("/"), class_, "h1", json.dumps(labels)) for id_, at, class_, labels in rows),
            ]
        )
    return path


def test_a_listed_lease_is_not_there_already_if_another_host_has_its_id(
    launch: Launch, run: Run, tmp_path: Path
) -> None:
    """Docker's leases are named after their address or subnet, so their ids are the same in every cluster."""
    (_, first), (_, second) = two_hosts(launch)
    roles = "endpoint", "gateway", "shared-gateway"
    endpoint, own, shared = ({"ringipam.via": "docker", "ringipam.role": role} for role in roles)
    rows = [
        ("gateway:10.44.0.0/24", "10.44.0.1/24", "static", own),
        ("10.44.0.2", "10.44.0.2/24", "container", endpoint),
        ("gateway:10.44.1.0/24", "10.44.1.1/24", "static", shared),
    ]
    second.import_batch(
        claims=[
            {"id": id_ if ":" in id_ else "_", "address": at, "class": class_, "labels": labels}
            for id_, at, class_, labels in rows
        ]
    )
    first.allocate("net", "10.34.0.0/26", block=26)

    done = run("import", listed(tmp_path / "file", *rows, ("net", "10.34.0.0/24", "block", {})), "--yes")

    assert done.status == 1
    assert "10.44.0.1 of gateway:10.44.0.0/24 is in use by gateway:10.44.0.0/24 on h2" in done.out
    assert "10.44.0.2 of 10.44.0.2 is in use by 10.44.0.2 on h2" in done.out
    assert "net has only 10.34.0.0/26 as a block" in done.out
    assert "there already: 1; left out: 3" in done.out


def test_a_listed_claim_is_left_to_its_host_as_it_would_end_with_another(tmp_path: Path) -> None:
    rows = "web,10.34.0.1,24,static,h2,", "printer,10.35.0.1,24,static,h2,", "db,10.34.0.2,24,static,replaced,"
    rows += ("weave:expose,10.35.0.2,24,static,h2,",)
    (tmp_path / "file").write_text("\n".join(("id,address,prefix_len,class,host,labels", *rows)))
    daemon, choices = MagicMock(name="the daemon of h1"), Choices(MagicMock())
    ranges = [{"range": "10.32.0.0/12"}]
    daemon.status.return_value = {"peer": {"name": "h1"}, "peers": {"alive": 1}, "ranges": ranges, "subnet": ""}
    daemon.peers.return_value = {"peers": [{"name": "h2", "state": "alive"}, {"name": "replaced", "state": "left"}]}
    daemon.plan.return_value = {"plan": {"pool": {"office": {"cidr": "10.35.0.0/24", "managed": False}}}, "version": ""}
    daemon.perform.return_value = LeaseList(())

    changes = decide(read(str(tmp_path / "file"), None, choices), look_at(daemon, []), choices)

    left = [f"{address} is in use on h2: import the file there" for address in ("10.34.0.1", "10.35.0.2")]
    assert [one.text for one in changes.problems] == left
    assert [(one.kind, one.claim.id) for one in changes.steps] == [("static", "db"), ("device", "printer")]


def test_a_block_of_docker_is_imported_over_its_own_devices_and_listed_if_a_lease_lies_in_it(
    launch: Launch, run: Run, tmp_path: Path
) -> None:
    """An excluded address keeps a block from being chosen, like the gateway on Docker's bridge."""
    _, client = launch("--exclude", "10.44.0.1/32")
    client.claim("other", "10.44.1.9/24")
    docker = {"ringipam.via": "docker", "ringipam.role": "pool"}
    file = listed(tmp_path / "file", *((f"docker-{n}", f"10.44.{n}.0/24", "block", docker) for n in range(2)))

    done = run("import", file, "--yes", "--partial")

    assert "10.44.1.9 in the block of docker-1 is in use by other on h1" in done.out
    assert {lease.id for lease in client.leases()} == {"docker-0", "other"}


def test_a_cluster_with_two_ranges_of_one_family_takes_an_import(launch: Launch, run: Run, tmp_path: Path) -> None:
    _, client = launch()
    client.add_range("172.20.0.0/16")
    (tmp_path / "plan.csv").write_text("address,name\n172.20.4.7/24,printer\n")

    done = run("import", tmp_path / "plan.csv", "--yes")

    assert done.status == 0, done
    assert [lease.interface for lease in client.leases(cluster=True)] == ["172.20.4.7/24"]


def test_a_range_that_was_added_for_an_import_is_not_issued(launch: Launch, run: Run, tmp_path: Path) -> None:
    _, client = launch()
    client.prime()
    (path := tmp_path / "dhcpd.conf").write_text(
        "subnet 10.20.0.0 netmask 255.255.255.0 { range 10.20.0.1 10.20.0.9; host a { fixed-address 10.20.0.20; } }"
    )
    assert "`ringipam range add 10.20.0.0/24` adds one" in run("import", path, "--yes").out
    client.add_range("10.20.0.0/24")
    assert "does not learn which ones the DHCP server issues" in run("import", path, "--no-pools", "--dry-run").out

    assert "does not learn" not in run("import", path, "--yes").out

    assert client.allocate("container").interface == "10.32.0.1/12"
    assert client.status()["subnet"] == "10.32.0.0/12"


def test_a_gateway_that_no_pool_names_is_claimed(launch: Launch, run: Run, tmp_path: Path) -> None:
    _, client = launch()
    client.allocate("container", "10.41.0.0/24")
    client.apply({"pool": {"ours": {"cidr": "10.42.0.0/24"}}})
    (path := tmp_path / "dhcpd.conf").write_text(
        "option routers 10.43.0.9;\n"
        "subnet 10.41.0.0 netmask 255.255.255.0 { option routers 10.41.0.5, 10.41.0.6; }\n"
        "subnet 10.42.0.0 netmask 255.255.255.0 { option routers 10.42.0.5; }\n"
        "subnet 10.44.0.0 netmask 255.255.255.0 { option routers 10.44.0.5; }\n"
    )
    (other := tmp_path / "dnsmasq.conf").write_text("dhcp-range=10.45.0.9,static\ndhcp-option=tag:a,3,10.45.0.5\n")

    for file in (path, other):
        assert (done := run("import", file, "--yes")).status == 0, done
        assert run("import", file).out.endswith("no changes\n")

    claimed = {one.interface for one in client.leases() if one.id == f"gateway-{one.address}"}
    assert claimed == {"10.41.0.5/24", "10.41.0.6/24", "10.42.0.5/24", "10.43.0.9/32", "10.45.0.5/32"}
    taken = client.lookup("container")[0].address
    path.write_text(f"subnet 10.41.0.0 netmask 255.255.255.0 {{ option routers {taken}; }}")
    assert "is in use by container" in run("import", path, "--yes").out
    docker = {"id": "gateway:10.46.0.0/24", "address": "10.46.0.1/24", "labels": {"ringipam.via": "docker"}}
    client.import_batch(claims=[docker])
    path.write_text("subnet 10.46.0.0 netmask 255.255.255.0 { option routers 10.46.0.1; }")
    assert "is in use by gateway:10.46.0.0/24" in run("import", path, "--yes", "--no-pools").out


def test_no_gateway_of_a_table_is_issued(launch: Launch, run: Run, tmp_path: Path) -> None:
    """One has a short IPv6 address, and the row of the other one tells no length."""
    _, client = launch()
    rows = "fd00:41::5/64,a,fd00:41::1", "fd00:41::6/64,b,fe80::1%eth0", "10.41.0.5,c,10.41.0.1"
    (tmp_path / "file").write_text("\n".join(("ip,name,gateway", *rows)))

    assert run("import", tmp_path / "file", "--yes", "--no-pools", "--prefix-len", "24").status == 0

    issued = [client.allocate("container", subnet).interface for subnet in ("fd00:41::/64", "10.41.0.0/24")]
    assert issued == ["fd00:41::2/64", "10.41.0.2/24"]


def test_a_repeated_import_restores_its_pools(launch: Launch, run: Run) -> None:
    _, client = launch()
    assert run("import", SAMPLES / "office.csv", "--yes").status == 0
    plan = client.plan()["plan"]
    client.apply({})

    assert run("import", SAMPLES / "office.csv", "--yes").status == 0
    assert client.plan()["plan"] == plan


def test_while_a_host_is_away_its_claims_are_listed_and_no_pool_is_deleted(
    launch: Launch, run: Run, tmp_path: Path
) -> None:
    (_, first), (daemon, second) = two_hosts(launch)
    (static := tmp_path / "static").write_text("ip,name\n10.41.0.5/24,static\n")
    (device := tmp_path / "device").write_text("ip,name\n10.42.0.5/24,device\n")
    assert run("import", static, "--yes", "--no-pools", "--socket", daemon.socket).status == 0
    assert run("import", device, "--yes", "--socket", daemon.socket).status == 0
    (own := tmp_path / "own").write_text("ip,name,mac\n10.34.0.5/24,camera,\n10.34.0.6/24,nas,02005e100001\n")
    second.claim("last", "10.41.0.6/24")
    end = time.monotonic() + 20
    while not first.plan()["plan"] and time.monotonic() < end:  # gossip brings the pool
        time.sleep(0.05)
    assert run("import", own, "--yes").status == 0
    daemon.stop()

    done = run("import", static, "--yes", "--no-pools")
    assert done.status == 1
    assert "10.41.0.5 of static is known only from a copy" in done.out
    assert run("import", device, "--yes").out.endswith("no changes\n")
    assert run("import", own, "--yes").out.count("may be stored on no other host") == 2, "as after a failed import"

    # h2 may be running behind a partition, and have imported the same file.
    (tmp_path / "file").write_text("ip,name\n10.43.0.5/24,nas\n")
    done = run("import", tmp_path / "file", "--yes", "--timeout", "0.2")
    assert done.status == 1
    assert "New pools, machines and groups stay" in done.err
    assert "net-10.43.0.0-24" in first.plan()["plan"]["pool"]


def test_a_device_is_not_there_already_while_two_hosts_may_have_released_it(
    launch: Launch, run: Run, tmp_path: Path
) -> None:
    """For h1, hosts that have stopped look like hosts behind a partition."""
    listen, other = (f"127.0.0.1:{free_port()}" for _ in range(2))
    seeds = "--init", "seed=h1,h2,h3"
    owner, second = launch("--listen", listen, *seeds, name="h2")
    third, _ = launch("--listen", other, *seeds, listen, name="h3")
    _, first = launch(*seeds, listen, other)
    second.prime()
    second.apply({"pool": {"office": {"cidr": "10.42.0.0/24", "managed": False}}})
    second.claim("printer", "10.42.0.5/24")
    assert any(first.lookup("printer") or time.sleep(0.05) for _ in range(400))
    (tmp_path / "file").write_text("ip,name\n10.42.0.5/24,printer\n")
    owner.stop()
    assert "there already: 1" in run("import", tmp_path / "file", "--dry-run").out, "h3 would know of a release"
    third.stop()

    done = run("import", tmp_path / "file", "--yes")

    assert (done.status, "10.42.0.5 of printer may have been released on h2" in done.out) == (1, True)


def test_all_that_is_taken_is_handed_back_or_nothing(launch: Launch, run: Run, tmp_path: Path) -> None:
    (daemon, first), (other, second) = two_hosts(launch, "--exclude", "10.44.0.10/31")
    (old := tmp_path / "old" / "web").mkdir(parents=True)
    (old / "lock").touch()
    (old / "10.44.0.1").write_bytes(b"ours\r\neth0")
    assert run("import", old, "--yes", "--prefix-len", "24").status == 0
    first.claim("claimed", "10.44.0.2/24")
    first.claim("user:ann", "10.44.0.3/24")
    second.claim("elsewhere", "10.44.0.4/24")
    second.claim("outside", "10.44.1.4/24")
    second.allocate("block", "10.44.0.16/30", block=30)
    first.apply({"pool": {"web": {"cidr": "10.44.0.0/24", "exclude": ["10.44.0.9"]}}})

    done = run("hand-back", state := tmp_path / "networks")

    files = {path.name: path.read_text() for path in (state / "web").glob("10.*")}
    reserved = {f"10.44.0.{last}": "ringipam:reserved" for last in (2, 3, 4, 9, 10, 11, 16, 17, 18, 19)}
    assert files == {"10.44.0.1": "ours\neth0", **reserved}
    assert "host-local takes 10.44.0.1, which is in use" in done.err
    assert run("import", state).out.endswith("there already: 1; left out: 0\nno changes\n")

    assert "nothing was reserved for the leases in 10.44.1.0/24. If" in done.err
    further = run("hand-back", state := tmp_path / "further", "--network", "web=10.44.1.0/24")
    assert {path.name for path in (state / "web").glob("10.*")} == {*files, "10.44.1.4"}
    assert "nothing was reserved" not in further.err
    run("hand-back", state := tmp_path / "part", "--network", "web=10.44.0.0/30")
    assert {path.name for path in (state / "web").glob("10.*")} == {"10.44.0.1", "10.44.0.2", "10.44.0.3"}

    first.allocate("own", "10.44.0.32/29", block=29)
    run("hand-back", state := tmp_path / "in a block", "--network", "web=10.44.0.32/31")
    assert {path.name for path in (state / "web").glob("10.*")} == {"10.44.0.1", "10.44.0.32", "10.44.0.33"}
    assert "lies in the block of own" in run("hand-back", tmp_path / "unknown", "--network", "db=10.44.0.32/29").err

    assert "shares" not in done.err
    second.allocate("far", "10.44.0.0/24")
    sharing = run("hand-back", tmp_path / "shared", "--network", "db=10.44.0.128/25").err
    assert "web shares 10.44.0.0/24 with the host h2, the network db" in sharing

    second.allocate("large", "10.46.0.0/15", block=15)
    assert "more than 65,536 addresses" in run("hand-back", tmp_path / "none", "--network", "db=10.46.0.0/15").err

    other.kill()
    daemon.kill()
    shutil.rmtree(daemon.data)
    daemon.start().close()
    done = run("hand-back", tmp_path / "none")
    assert (done.status, "nothing was written" in done.err) == (1, True)
    assert not (tmp_path / "none").exists()


def test_two_machines_with_one_id_do_not_become_one(launch: Launch, run: Run, tmp_path: Path) -> None:
    launch()
    rows = (("machine:m1", f"10.44.0.{n}/24", "machine", {"mac": f"02:00:5e:10:00:0{n}"}) for n in (1, 2))

    assert "would both be the machine m1" in run("import", listed(tmp_path / "file", *rows), "--dry-run").out


def test_no_claim_outside_a_block_waits_for_that(launch: Launch, run: Run, tmp_path: Path) -> None:
    """After a removal, a block is leased only when the rest of all addresses ends."""
    _, client = launch()
    rows = (
        ("net", "10.44.0.0/24", "block", {}),
        ("in", "10.44.0.9/24", "static", {}),
        ("vm", "10.45.0.9/24", "static", {}),
    )

    assert run("import", listed(tmp_path / "file", *rows), "--yes").status == 0

    assert [one.id for one in sorted(client.leases(), key=lambda one: one.lease)] == ["vm", "net", "in"]


def test_the_dynamic_leases_of_dhcpd_are_not_left_out_silently(launch: Launch, run: Run, tmp_path: Path) -> None:
    launch()
    (path := tmp_path / "dhcpd.leases").write_text(
        "lease 10.44.0.60 {\n binding state active;\n}\nhost web {\n dynamic;\n fixed-address 10.44.0.9;\n}\n"
    )

    refused = run("import", path, "--yes", "--prefix-len", "24")

    assert refused.status == 1
    assert "the dynamic lease of 10.44.0.60" in refused.out


def test_an_import_whose_host_leaves_says_that_addresses_stay(
    launch: Launch, run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (_, first), (_, second) = two_hosts(launch)
    (tmp_path / "file").write_text("ip,name\n10.34.0.5/24,device\n")
    import_batch = Client.import_batch

    def then_leave(client, **arguments):
        answer = import_batch(client, **arguments)
        if first.lookup("device"):
            first.leave()
            first.allocate("fails")
        return answer

    monkeypatch.setattr(Client, "import_batch", then_leave)
    done = run("import", tmp_path / "file", "--yes")

    assert "Some addresses stay imported" in done.err
    assert second.lookup("device")
