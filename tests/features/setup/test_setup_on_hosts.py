"""`setup` and `uninstall` with real daemons, in namespaces (docs/setup.md)."""

import os
import shutil
import signal
import sys
import time
import tomllib
from collections.abc import Callable, Iterator
from contextlib import ExitStack, nullcontext
from pathlib import Path

import pytest
from daemons import until
from installations import Installation, refusal, result
from lab import Lab, run
from rulesets import drop_foreign_addresses

from ringipam.features import FEATURES
from ringipam.features.setup.checks import measure
from ringipam.kernel.addresses import FOREVER, SPARE, put_address
from ringipam.kernel.namespaces import inside
from ringipam.kernel.netlink import Netlink
from ringipam.model.address import parse_address

pytestmark = [pytest.mark.long, pytest.mark.root]
Make = Callable[[int], tuple[Lab, list[Installation]]]
CONFIG, PASSWORD = "etc/ringipam/ringipam.toml", "etc/ringipam/password"
CLOSED = "nft 'add table inet f; add chain inet f in { type filter hook input priority 0; policy drop; }'"


@pytest.fixture
def make(tmp_path: Path) -> Iterator[Make]:
    if missing := [name for name in ("nft", "useradd", "setpriv") if not shutil.which(name)]:
        pytest.skip(f"needs {missing}")
    with ExitStack() as stack:

        def make(count: int) -> tuple[Lab, list[Installation]]:
            lab = stack.enter_context(Lab(tmp_path, count))
            hosts = []
            for host in lab.hosts:
                hosts.append(Installation(host))
                stack.callback(hosts[-1].close)
                (hosts[-1].root / "mnt/password").write_bytes(lab.password.read_bytes())
            return lab, hosts

        yield make


def test_a_first_host_a_second_one_on_a_terminal_and_back(make: Make) -> None:
    _, (h1, h2) = make(2)
    h1.shell("ip route add 10.40.0.0/16 via 192.168.77.2; echo nameserver 10.50.0.53 > /etc/resolv.conf")
    h2.pretend_systemd()

    first = h1.json("setup")
    assert (first["role"], first["service"], first["ranges"]) == ("first", "background", ["10.64.0.0/12"])
    assert first["address"].endswith("/12")
    assert (h1.root / PASSWORD).stat().st_mode & 0o777 == 0o600
    files = h1.files()
    again = h1.json("setup")
    assert (again["changed"], again["address"], h1.files()) == (False, first["address"], files)
    assert "has the range 10.64.0.0/12" in h1.refuses("setup", "--iprange", "10.9.0.0/16")
    assert "wrong password" in h2.refuses("setup", h1.address, "--password-file", "/mnt/password")

    password = files[PASSWORD].decode().strip()
    terminal = h2.type("setup")
    terminal.answer("Other hosts", "no such:host")
    terminal.answer("Other hosts", h1.address)
    terminal.answer("Password", password)
    if "dns" in FEATURES:
        terminal.answer("find each other by name", "")
    if "page" in FEATURES:
        terminal.answer("Serve a page", "")
    terminal.answer("continue?", "y")
    assert terminal.end() == 0, terminal.screen
    assert "h1 has a ring for 10.64.0.0/12; it answers pings of 1500 bytes; clock differs by" in terminal.screen
    assert terminal.screen.endswith("/12\r\n")
    assert password not in terminal.screen
    assert h2.status()["cluster"] == first["cluster"]
    assert tomllib.loads(h2.files()[CONFIG].decode())["init"] == "observer"
    assert h2.shell("cat /mnt/systemctl.log") == "daemon-reload\nenable --now ringipam.service\n"
    assert h2.shell("stat -c %U /etc/ringipam/password /var/lib/ringipam/ringipam.db") == "ringipam\nringipam\n"

    result(h2.start("allocate", "c1", "--json"))
    before = result(h2.start("list", "--json"))
    assert "c1" in h2.refuses("uninstall")
    assert result(h2.start("list", "--json")) == before
    assert h2.status()["leases"] == 2
    h2.shell("""printf '[pool.lan]\\ncidr = "10.70.0.0/24"\\nmanaged = false' > /mnt/plan""")
    h2.json("apply", "/mnt/plan")
    result(h2.start("claim", "nas", "10.70.0.5/24", "--json"))
    terminal = h2.type("uninstall", "--drop-leases")
    terminal.answer("Leave the ring first", "")
    terminal.answer("continue?", "y")
    assert terminal.end() == 0, terminal.screen
    assert [name for name in h2.files() if "ringipam" in name] == ["var/lib/ringipam"]
    assert b"ringipam" not in h2.files()["etc/passwd"]
    assert h2.shell("stat -c %U /var/lib/ringipam/ringipam.db") == "root\n"
    assert "has left" in h2.refuses("setup", "--use-data")
    assert h2.json("uninstall", "--delete-data")["changed"]
    assert [name for name in h2.files() if "ringipam" in name] == []
    assert h1.status()["owned"] == 1 << 20
    _data_and_an_edited_configuration_stay(h1, first)


def _data_and_an_edited_configuration_stay(h1: Installation, first: dict[str, str]) -> None:
    setup = ("setup", "--password-file", "/mnt/password")
    assert "--drop-leases" in h1.refuses("uninstall", "--delete-data"), "h2 has claimed a device"
    result(h1.start("release", "nas", "10.70.0.5", "--json"))
    result(h1.start("allocate", "c1", "--json"))
    assert "--drop-leases" in h1.refuses("uninstall", "--delete-data")
    result(h1.start("release", "c1", "--json"))
    result(h1.start("allocate", "user:ann", "--json"))
    assert "--drop-leases" in h1.refuses("uninstall", "--delete-data")
    result(h1.start("allocate", "c1", "--json"))
    assert h1.json("uninstall")["kept"] == ["/var/lib/ringipam"]
    repeated = h1.json("uninstall", "--delete-data")
    assert (repeated["changed"], repeated["kept"]) == (False, ["/var/lib/ringipam"])

    assert "--use-data" in h1.refuses(*setup)
    again = h1.json(*setup, "--use-data")
    assert (again["cluster"], again["address"], h1.status()["leases"]) == (first["cluster"], first["address"], 2)
    h1.shell(f"echo 'copies = 1' >> /{CONFIG}")
    assert h1.json("uninstall")["kept"] == [f"/{CONFIG}", f"/{PASSWORD}", "/var/lib/ringipam"]

    h1.shell(f"""rm -r /var/lib/ringipam; sed -i 's|^init = .*|iprange = ["10.64.0.0/12"]|' /{CONFIG}""")  # as at first
    assert "may begin a second ring" in h1.refuses("setup")
    h1.shell(f"rm /{CONFIG}")
    assert "has no data of a ring" in h1.refuses("setup", "--use-data", "--iprange", "10.64.0.0/12")


def test_hosts_that_name_each_other_form_one_ring_also_behind_a_firewall(make: Make) -> None:
    _, hosts = make(3)
    h1, h2, h3 = hosts
    h3.shell(CLOSED)
    h2.shell("useradd --system ringipam")  # as a package does
    everybody = ("setup", *(host.address for host in hosts), "--password-file", "/mnt/password")
    assert "no ring was found" in h1.refuses(*everybody, "--timeout", "0.1")

    script = (*everybody, "--iprange", "10.9.0.0/16", "--yes", "--json")
    for process in [host.start(*script, "--timeout", "7") for host in hosts]:
        assert "keeps trying" in refusal(process)
    assert [host.status()["cluster"] for host in hosts] == [None] * 3
    assert "no rule that accepts TCP port 6783" in str(h3.json("setup", "--dry-run")["warnings"])

    h3.shell("nft flush ruleset")
    done = [result(process) for process in [host.start(*script) for host in hosts]]
    assert len({one["cluster"] for one in done}) == 1
    assert len({one["address"] for one in done}) == 3
    assert h2.shell("stat -c %U /var/lib/ringipam/ringipam.db") == "ringipam\n"
    h2.json("uninstall", "--delete-data")
    assert [name for name in h2.files() if "ringipam" in name] == []
    assert b"ringipam" in h2.files()["etc/passwd"]


def test_hosts_start_one_after_the_other_without_waiting_and_setup_says_what_it_changes(make: Make) -> None:
    _, hosts = make(2)
    setup = "setup", "--iprange", "10.32.0.0/12", "--password-file", "/mnt/password", *(host.address for host in hosts)
    assert "need the ring" in hosts[0].refuses(*setup, "--no-wait", "--cni")

    for host in hosts:
        started = host.json(*setup, "--no-wait")
        assert (started["changed"], started["role"], started["address"]) == (True, "together", None)
    assert not hosts[0].json(*setup, "--no-wait")["changed"]

    first, second = (host.json("setup") for host in hosts)
    assert (first["changed"], first["steps"], first["cluster"]) == (True, [], second["cluster"])
    assert [hosts[0].json(*again)["changed"] for again in (setup, ("setup", "--dry-run"))] == [False, False]


@pytest.mark.sample
def test_a_host_that_a_ring_expects_does_not_begin_alone(make: Make) -> None:
    lab, (_, h2) = make(2)
    lab.hosts[0].launch("--init", "alone", "--watch", "none", h2.address)

    assert "is this host" in h2.refuses("setup", h2.address)
    assert "expects this host" in h2.refuses("setup", h2.address, "--iprange", "10.64.0.0/12"), "as if it named no host"
    assert "192.168.77.1 expects this host, and it has another password" in h2.refuses("setup")
    until("h1 has a ring", lambda: lab.hosts[0].view("status")["cluster"])
    assert "h1 has a ring and expects this host" in h2.refuses("setup", "--password-file", "/mnt/password")


def test_a_program_that_the_unit_would_hide_is_refused(make: Make) -> None:
    _, (h1,) = make(1)
    h1.pretend_systemd()
    h1.shell(f"mkdir /var/tmp; ln -s /mnt/python/bin/python3.{sys.version_info.minor} /var/tmp/python")

    assert "it hides /var/tmp" in h1.refuses("setup", python="/var/tmp/python")


def test_a_small_mtu_and_a_wrong_clock_are_found(tmp_path: Path) -> None:
    with Lab(tmp_path, 2) as lab:
        run("ip", "-n", lab.switch, "link", "set", "p2", "mtu", "1400")
        h1, h2 = lab.hosts
        with inside(h1.namespace, lambda: nullcontext(measure(h2.endpoint, lambda: time.time() - 600))) as way:
            packets, clock = way.warnings("h2")

    assert "packets of 1500 bytes do not reach h2, but those of 1400 do" in packets
    assert "ahead" in clock
    assert way.clock_ahead_s == pytest.approx(600, abs=30)


@pytest.mark.feature("by_routes")
def test_uninstall_drops_an_address_by_routes_only_if_it_is_told_to(make: Make) -> None:
    _, (h1,) = make(1)
    setup = ("setup", "--password-file", "/mnt/password")

    def allocate() -> None:
        result(h1.start("allocate", "web", "--pool", "edge", "--json"))

    h1.json(*setup)
    h1.shell("""printf '[pool.edge]\\ncidr = "192.0.2.0/28"\\nunique_by = "routes"\\nsettle = 0.1' > /mnt/plan""")
    h1.json("apply", "/mnt/plan")
    allocate()
    h1.json("uninstall", "--drop-leases")
    h1.json(*setup, "--use-data")
    assert h1.status()["leases"] == 1

    allocate()
    h1.json("uninstall")
    h1.shell("rm -r /var/lib/ringipam")
    h1.json(*setup)
    until("the lease is known to be lost", lambda: "has lost the lease" in str(h1.status()["warnings"]))
    h1.json("uninstall")
    assert "192.0.2." in h1.shell("ip route")


def test_uninstall_beside_a_silent_host_or_on_a_removed_one_changes_nothing_and_says_how_to_go_on(make: Make) -> None:
    _, (h1, h2) = make(2)
    h1.json("setup", "--password-file", "/mnt/password")
    h2.json("setup", h1.address, "--password-file", "/mnt/password")
    result(h2.start("allocate", "user:ann", "--json"))
    h2.shell(CLOSED)
    until("h2 is silent", lambda: h1.status()["peers"]["dead"], 60)
    assert "--drop-leases" in h1.refuses("uninstall", "--no-leave", "--delete-data"), "only h1 may know the user"
    h1.json("remove-peer", "h2", "--off")
    h2.shell("nft flush ruleset")
    until("h2 is fenced", lambda: h2.status()["state"] == "fenced", 60)
    before = result(h2.start("list", "--json"))

    assert "--no-leave" in h2.refuses("uninstall", "--dry-run")
    assert "--no-leave" in h2.refuses("uninstall")

    assert result(h2.start("list", "--json")) == before
    assert h2.json("uninstall", "--no-leave")["changed"]


def test_uninstall_without_a_daemon_cannot_leave_and_names_what_stays(make: Make) -> None:
    lab, (h1,) = make(1)
    h1.json("setup", "--password-file", "/mnt/password")
    os.kill(h1.daemon(), signal.SIGKILL)
    with inside(lab.hosts[0].namespace, Netlink) as netlink:
        put_address(netlink, 1, parse_address("198.51.100.7"), 32, FOREVER, tag=SPARE)

    assert "--no-leave" in h1.refuses("uninstall")
    assert "--drop-leases" in h1.refuses("uninstall", "--no-leave", "--delete-data")
    h1.shell("printf /srv/entries > /var/lib/ringipam/dhcp-hostsdir")
    warnings = str(h1.json("uninstall", "--no-leave")["warnings"])
    assert "198.51.100.7" in warnings
    assert "a dnsmasq that reads /srv/entries" in warnings


def test_the_given_settings_hold_for_the_first_address(make: Make) -> None:
    _, (h1, h2) = make(2)
    setup = ("setup", "--password-file", "/mnt/password", "--on-restart", "verify", "--subnet", "10.9.0.0/28")
    exclude = ("--exclude", "10.9.0.0/29", "--exclude", "10.9.0.8/30")

    first = h1.json(*setup, *exclude, "--iprange", "10.9.0.0/24")
    assert "outside the ring's 10.9.0.0/24" in h2.refuses(*setup, "--exclude", "10.8.0.1", h1.address)
    assert CONFIG not in h2.files()
    second = h2.json(*setup, *exclude, h1.address)

    assert {first["address"], second["address"]} < {f"10.9.0.{last}/28" for last in (12, 13, 14)}
    assert tomllib.loads(h2.files()[CONFIG].decode())["on_restart"] == "verify"
    assert not h2.json(*setup, *exclude, h1.address)["changed"]
    other = h2.refuses("setup", "--exclude", "10.9.0.99", "--subnet", "10.9.0.0/25", "--on-restart", "trust")
    assert "has exclude = 10.9.0.0/29, 10.9.0.8/30, subnet = 10.9.0.0/28, on_restart = verify" in other
    h2.json("uninstall", "--no-leave")
    h2.json("setup", "--use-data")
    assert tomllib.loads(h2.files()[CONFIG].decode())["exclude"] == ["10.9.0.0/29", "10.9.0.8/30"]


def test_setup_advises_to_exclude_only_what_no_path_reveals(make: Make) -> None:
    _, (h1,) = make(1)
    h1.shell("ip route add 10.9.1.0/24 via 192.168.77.254; ip route add 10.9.2.0/24 via 192.168.77.254 proto bird")
    h1.shell("printf 'nameserver 10.9.1.53\\nnameserver 10.9.3.53\\n' > /etc/resolv.conf")

    warnings = h1.json("setup", "--dry-run", "--iprange", "10.9.0.0/16")["warnings"]

    (warning,) = (text for text in warnings if "--exclude" in text)
    assert "overlaps 10.9.2.0/24 (a route of this host), 10.9.3.53/32 (a name server):" in warning


@pytest.mark.feature("routes")
def test_a_joining_host_names_a_switch_that_drops_foreign_addresses(make: Make) -> None:
    lab, (h1, h2) = make(2)
    assert h1.json("setup", "--password-file", "/mnt/password")["paths"] == []
    before = h2.shell("ip -4 address")
    joined = h2.json("setup", h1.address, "--password-file", "/mnt/password")
    assert joined["paths"] == [{"host": "h1", "result": "ok", "detail": ""}]

    drop_foreign_addresses(lab)
    joined = h2.json("setup", h1.address, "--password-file", "/mnt/password")

    assert [(one["host"], one["result"]) for one in joined["paths"]] == [("h1", "failed")]
    assert any("a cloud or a switch drops foreign addresses" in one for one in joined["warnings"])
    assert h2.shell("ip -4 address") == before
