"""In the exports of phpIPAM and others, a column that describes a device does not name it."""

from pathlib import Path

import pytest
from import_previews import addresses, planned, saved
from import_samples import Launch
from running import Run

ALL_ADDRESSES = """\
Section,IP Address,Hostname,Description,VRF,Subnet,MAC,Owner,Device,Note,Tag,Gateway,custom_Floor
Office,10.41.0.1,router1,,default,10.41.0.0/24,02:00:5e:10:00:01,,,,,Yes,
Office,10.41.0.20,,,default,10.41.0.0/24,02:00:5e:10:00:20,,switch1,,Offline,No,first
Office,10.41.0.21,,,default,10.41.0.0/24,02:00:5e:10:00:21,,switch2,,Offline,No,second
Lab,10.42.0.9,,,default,10.42.0.0/24,,,,,Reserved,No,
Lab,10.42.0.254,,,default,10.42.0.0/24,,,,,,Yes,
"""


def test_the_export_of_all_addresses_keeps_its_devices_apart_and_its_gateways(
    launch: Launch, run: Run, tmp_path: Path
) -> None:
    _, client = launch()
    path = saved(tmp_path, ALL_ADDRESSES)

    assert run("import", path, "--yes").status == 0

    assert {str(lease.address): lease.id for lease in client.leases()} == {
        "10.41.0.1": "machine:router1",
        "10.41.0.20": "machine:mac-02005e100020",
        "10.41.0.21": "machine:mac-02005e100021",
        "10.42.0.9": "device-10.42.0.9",
        "10.42.0.254": "device-10.42.0.254",
    }
    assert [pool["gateway"] for pool in client.plan()["plan"]["pool"].values()] == ["10.41.0.1", "10.42.0.254"]
    assert addresses(planned(run, path)) == []


@pytest.mark.usefixtures("empty")
def test_the_workbook_with_a_table_for_each_subnet(run: Run, tmp_path: Path) -> None:
    titles = "ip address,ip state,description,hostname,mac,owner,device,port,note\n"
    text = (
        f"10.41.0.0/24 - Office (vlan: 41 - office)\n{titles}10.41.0.20,Offline,,,,,switch1,7,\n\n"
        f"10.42.0.0/24 - Lab\n{titles}No hosts\n"
    )

    plan = planned(run, saved(tmp_path, text))

    assert addresses(plan) == ["device 10.41.0.20/24 device-10.41.0.20"]
    assert list(plan["pools"]) == ["net-10.41.0.0-24", "net-10.42.0.0-24"]


@pytest.mark.usefixtures("empty")
@pytest.mark.parametrize(
    ("title", "cells"),
    [("Ping", ("Offline", "Online")), ("Vendor", ("Acme", "Initech")), ("Tags", ("old", "new")), ("Tag", ("a", "b"))],
)
def test_a_state_or_a_kind_is_no_name(run: Run, tmp_path: Path, title: str, cells: tuple[str, str]) -> None:
    text = f"IP,{title}\n10.41.0.5/24,{cells[0]}\n10.41.0.6/24,{cells[1]}\n"

    plan = planned(run, saved(tmp_path, text))

    assert [address["id"] for address in plan["addresses"]] == ["device-10.41.0.5", "device-10.41.0.6"]


@pytest.mark.usefixtures("empty")
def test_a_marked_gateway_needs_no_subnet_in_its_row(run: Run, tmp_path: Path) -> None:
    text = "ip,name,is_gateway\n10.41.0.1,router1,1\n10.41.0.5,a,0\n"

    plan = planned(run, saved(tmp_path, text), "--prefix-len", "24")

    assert plan["pools"]["net-10.41.0.0-24"]["gateway"] == "10.41.0.1"
