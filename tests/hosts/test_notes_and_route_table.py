"""One real daemon: notes and spellings on the command line, and the calls that vxlan-cni sends to `route-table`."""

import json
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from daemons import answer
from lab import RINGIPAM, Host, Lab, run

from ringipam.cli import main

pytestmark = pytest.mark.root

PLAN = """
[pool.office]
cidr = "10.32.4.0/24"
hosts = ["H1.example.org"]
description = "Büro"

[pool.vxlan]
cidr = "10.60.0.0/28"
unique_by = "routes"
settle = 0.05
"""


@pytest.fixture(scope="module")
def host() -> Iterator[Host]:
    with TemporaryDirectory() as name, Lab(Path(name), 1) as lab:
        host = lab.hosts[0]
        host.launch("--routes", "off", "--watch", "none", "--listen", "127.0.0.1:0")
        (plan := Path(name, "plan")).write_bytes(PLAN.replace("\n", "\r\n").encode("utf-16"))
        assert main(["apply", str(plan), "--yes", "--socket", str(host.socket)]) == 0
        yield host


def test_notes_are_shown_and_addresses_are_taken_as_listed(host: Host, capsys: pytest.CaptureFixture[str]) -> None:
    def cli(*arguments: str, status: int = 0) -> str:
        assert main([*arguments, "--socket", str(host.socket)]) == status, capsys.readouterr().err
        return "".join(capsys.readouterr())

    assert cli("allocate", "c0").endswith("/12\n")
    assert cli("claim", "c1", " 10.32.4.9", "--label", "team=web", "--description", "old") == "10.32.4.9/24\n"
    cli("allocate", "c1", "--pool", "office", "--description", "Drucker, 2. Stock")
    assert cli("list", "--host", "H1", "--id", "c1").splitlines()[1].endswith("team=web  Drucker, 2. Stock")
    why = cli("why", "10.32.4.9/24")
    assert "note     Drucker, 2. Stock\nlabels   team=web\nnote     pool office: Büro\n" in why
    cli("release", "c1", "10.32.4.9/24")

    cli("allocate", "c2", "--subnet", "10.32.5.0/24")
    assert "write 10.32.5.99/12 or 10.32.5.99/24" in cli("claim", "c3", "10.32.5.99", status=1)

    cli("allocate", "--user", "bob", "--description", "old")
    cli("allocate", "--user", "bob", "--description", "new")
    assert cli("list", "--class", "user").endswith("  new\n")

    cli("machine", "add", "m1", "--mac", "02-00-5E-10-00-01", "--description", "rack 4")
    first = cli("machine", "address", "M1", "--pool", "office").partition("/")[0]
    second = cli("machine", "address", "m1", "--pool", "office", "--mac", "0200.5e10.0002").partition("/")[0]
    assert [line.split() for line in cli("machine", "list").splitlines()[1:]] == [
        ["m1", "02:00:5e:10:00:01", first, "rack", "4"],
        ["m1", "02:00:5e:10:00:02", second],
    ]
    assert [line.split()[0] for line in cli("list", "--mac", "02005e100002").splitlines()[1:]] == [f"{second}/24"]


def test_a_label_is_shown_whatever_its_key_means_for_other_leases(host: Host) -> None:
    labels = {"mac": "none", "mode": "test", "state": "new"}
    address = json.loads(host.http("POST", "/v1/leases", json.dumps({"id": "c4", "labels": labels}))[1])["address"]

    assert "mac=none, mode=test, state=new" in host.cli("why", address)


def test_the_note_of_an_address_that_is_unique_by_routes_can_be_changed(host: Host) -> None:
    for note in ("old", "new", ""):
        body = {"id": "c5", "pool": "vxlan", "labels": {"description": note}}
        answer(host, "POST", "/v1/leases", json.dumps(body))
        (lease,) = host.view("leases?id=c5")["leases"]
        assert lease["labels"].get("description", "") == note
    assert host.http("DELETE", "/v1/leases/c5")[0] == 200


def test_a_note_under_an_ascii_locale(host: Host) -> None:
    locale = "env", "LC_ALL=C", "PYTHONCOERCECLOCALE=0", "PYTHONUTF8=0", f"RINGIPAM_SOCKET={host.socket}"

    lease = json.loads(run(*locale, *RINGIPAM, "allocate", "c7", "--description", "Büro", "--json"))

    assert lease["labels"] == {"description": "Büro"}
    assert "B\\xfcro" in run(*locale, *RINGIPAM, "why", lease["address"])
    assert "Büro" in run(*locale, *RINGIPAM, "export")


def call(host: Host, command: str, container: str, args: str) -> tuple[int, str]:
    variables = {"COMMAND": command, "CONTAINERID": container, "NETNS": "/nowhere", "IFNAME": "eth0", "ARGS": args}
    return host.http("POST", "/v1/cni", "".join(f"CNI_{key}={value}\0" for key, value in variables.items()) + "\0")


def routed(host: Host) -> set[str]:
    return {line.split()[0] for line in run(*host.inside, "ip", "route", "show", "proto", "192").splitlines()}


def test_the_calls_of_vxlan_cni(host: Host) -> None:
    link = f"LINK_INDEX={run(*host.inside, 'ip', '-o', 'link', 'show', 'br0').partition(':')[0]}"
    add = f"CIDR=10.60.0.0/28;EXCLUDE_FIRST=10;EXCLUDE_LAST=4;{link}"

    results = [json.loads(call(host, "ADD", "c1", add)[1]) for _ in ("the host", "the container")]
    gateway, address = (result["ips"][0]["address"] for result in results)
    run(*host.inside, "ip", "address", "add", gateway, "dev", "br0")

    assert results[1] == {"cniVersion": "0.4.0", "ips": [{"version": "4", "address": address}], "dns": {}}
    assert {gateway, address} == {"10.60.0.10/28", "10.60.0.11/28"}
    assert routed(host) == {"10.60.0.10", "10.60.0.11"}
    assert "dev br0" in run(*host.inside, "ip", "route", "get", address.partition("/")[0])
    assert "no free address" in call(host, "ADD", "c2", add)[1]
    assert "in use" in call(host, "ADD", "c2", f"CIDR={address};{link}")[1]

    assert call(host, "DEL", "c1", f"CIDR={address};{link}") == (200, "")
    assert address in call(host, "ADD", "c2", f"CIDR={address};{link}")[1]
    assert call(host, "DEL", "c1", f"CIDR={address};{link}") == (200, "")
    assert len(routed(host)) == 2, "a repeated DEL leaves the address to its next user"

    assert call(host, "DEL", "c1", add) == (200, "")
    assert len(routed(host)) == 2, "the host's address is released only by name"

    run(*host.inside, "ip", "route", "add", "10.60.0.5", "dev", "br0", "proto", "192")  # from before the move
    for cidr in ("10.60.0.5/28", address, gateway):
        assert call(host, "DEL", "c2", f"CIDR={cidr};{link}") == (200, "")
    assert not routed(host)
    assert "10.60.0." not in host.http("GET", "/v1/leases")[1]


@pytest.mark.parametrize("more", ["x", ";EXCLUDE_FIRST=16", ";EXCLUDE_LAST=-1", ";LINK_INDEX=eth0", ";LINK_INDEX=9999"])
def test_wrong_arguments_for_route_table_are_refused(host: Host, more: str) -> None:
    status, text = call(host, "ADD", "c9", f"CIDR=10.60.0.0/28{more}")

    assert (status, json.loads(text)["code"]) == (400, 4)
    assert "c9" not in host.http("GET", "/v1/leases")[1]
