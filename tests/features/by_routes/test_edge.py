"""Hosts share addresses by routes alone, with the kernel's table as the database (docs/edge.md)."""

import json
import shutil
import signal
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Barrier

import pytest
from daemons import answer, stopped, until, warnings
from lab import RINGIPAM, Host, Lab, copied_to, leases_of, run
from routingdaemons import Daemons

pytestmark = [pytest.mark.long, pytest.mark.root, pytest.mark.skipif(shutil.which("bird") is None, reason="needs bird")]

PLAN = """
[pool.edge]
cidr = "10.60.0.0/25"
unique_by = "routes"
exclude_ends = 4
settle = 3

[pool.hasty]
cidr = "10.60.1.0/25"
unique_by = "routes"
settle = 0.05

[pool.patient]
cidr = "10.60.2.0/25"
unique_by = "routes"
settle = 30

[pool.named]
cidr = "10.60.3.0/25"
unique_by = "routes"
settle = 3
"""
"""Tests allocate only from `edge`, where hosts choose at random. An address that a test names lies in another pool."""
EACH = 20
"""Addresses for each host. Together they take half of the pool, so many choose the same."""


class RestartingHost(Host):
    """A host whose kernel can seem to be another boot."""

    boot: Path | None = None

    def command(self, *options: str) -> list[str]:
        command = super().command(*options)
        if self.boot is None:
            return command
        within = len(self.inside)
        mount = 'mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"'
        return [*command[:within], "unshare", "--mount", "sh", "-c", mount, str(self.boot), *command[within:]]

    def launch_again(self, *options: str) -> None:
        """Launch the daemon in another boot."""
        self.boot = self.directory / "boot"
        self.boot.write_text("0ther000-0000-4000-8000-000000000000\n")
        self.launch(*options)


class Site(Lab):
    """Three hosts, with BIRD on each of them."""

    daemons: Daemons

    def routed(self, host: Host) -> set[str]:
        """The addresses of the pool to which a host has a route."""
        lines = run(*host.inside, "ip", "-4", "route", "show", "root", "10.60.0.0/16").splitlines()
        return {word for line in lines for word in line.split()[:2] if word.startswith("10.60.")}

    def tickets(self, host: Host) -> str:
        return run(*host.inside, "ip", "-6", "route", "show", "root", "fd72:6970::/32")


@pytest.fixture(scope="module")
def shared_site() -> Iterator[Site]:
    with TemporaryDirectory() as name:
        directory = Path(name)
        directory.chmod(0o755)  # for the users of routing daemons
        with Site(directory, 3, "10.99.0.0/24", host_type=RestartingHost) as lab:
            lab.daemons = Daemons(directory)
            try:
                for host in lab.hosts:
                    lab.daemons.bird(host.namespace, host.address, "br0")
                lab.launch_all("--routes", "off")
                lab.hosts[0].cli("prime")
                (directory / "plan").write_text(PLAN)
                lab.hosts[0].cli("apply", str(directory / "plan"), "--yes")
                probe = allocate(lab.hosts[0], "probe")
                until("routes spread", lambda: all(probe in lab.routed(host) for host in lab.hosts), 60)
                # OSPF begins later with IPv6. Until then, no host sees the tickets of others.
                until("tickets spread", lambda: all(map(lab.tickets, lab.hosts)), 60)
                lab.hosts[0].cli("release", "probe")
                yield lab
            finally:
                lab.daemons.stop()


@pytest.fixture
def site(shared_site: Site) -> Site:
    """The site with all its daemons and without leases, also after a test that has failed."""
    for host in shared_site.hosts:
        shared_site.daemons.resume(host.namespace)
        if host.daemon is None:
            host.launch("--routes", "off", *shared_site.peers_of(host))
        for holder in {lease["id"] for lease in leases_of(host)}:
            answer(host, "DELETE", f"/v1/leases/{holder}")
    until("no route is left", lambda: not any(map(shared_site.routed, shared_site.hosts)), 60)
    return shared_site


def allocate(host: Host, holder: str) -> str:
    status, text = host.http("POST", "/v1/leases", json.dumps({"id": holder, "pool": "edge", "timeout_s": 30}))
    assert status in (200, 201), text
    return str(json.loads(text)["address"])


def test_r5_addresses_chosen_at_the_same_moment_are_unique_and_lead_to_their_hosts(site: Site) -> None:
    together = Barrier(3 * EACH)

    def one(host: Host, number: int) -> str:
        together.wait()
        return allocate(host, f"c{host.number}-{number}")

    with ThreadPoolExecutor(3 * EACH) as threads:
        waiting = [threads.submit(one, host, number) for host in site.hosts for number in range(EACH)]
        found = [each.result() for each in waiting]

    assert len(set(found)) == 3 * EACH
    assert all(4 <= int(address.rpartition(".")[2]) < 124 for address in found)
    until("all hosts know them", lambda: all(set(found) <= site.routed(host) for host in site.hosts), 30)
    for host in site.hosts:
        for number in range(EACH):
            answer(host, "DELETE", f"/v1/leases/c{host.number}-{number}")
    until("they are free again", lambda: not any(map(site.routed, site.hosts)), 30)


@pytest.mark.sample
def test_a_container_is_reached_although_ptp_adds_a_route_of_its_own(site: Site) -> None:
    first, second, _ = site.hosts
    address = allocate(first, "c1")

    run(*first.inside, "ip", "route", "add", address, "dev", "br0", "scope", "host")  # as the CNI plugin ptp does

    time.sleep(3)  # time for the daemon to do something wrong
    until("other hosts have a route to it", lambda: address in site.routed(second))
    run(*first.inside, "ip", "route", "del", address, "dev", "br0", "scope", "host")
    first.cli("release", "c1")
    until("it is free again", lambda: address not in site.routed(second))


def test_the_route_that_ptp_adds_for_an_ipv6_address_is_passed_on(site: Site) -> None:
    first, second, _ = site.hosts
    run(*first.inside, "ip", "route", "add", "fd60::8", "dev", "br0")

    until("other hosts have a route to it", lambda: run(*second.inside, "ip", "-6", "route", "show", "fd60::8"))

    run(*first.inside, "ip", "route", "del", "fd60::8", "dev", "br0")


def test_r6_a_requested_address_is_refused_where_a_route_leads_elsewhere(site: Site) -> None:
    first, second, _ = site.hosts
    first.cli("claim", "wanted", "10.60.3.50/25")
    until("the second host knows it", lambda: "10.60.3.50" in site.routed(second))

    status, error = second.fails("claim", "other", "10.60.3.50/25")

    assert (status, "10.60.3.50 is in use: a route leads to it" in error) == (1, True)
    assert first.cli("lookup", "wanted").strip() == "10.60.3.50/25"
    assert any("10.60.3.50/32" in line for line in first.cli("routes").splitlines())
    assert "wanted" in first.cli("why", "10.60.3.50")
    first.cli("release", "wanted")


def test_table_and_leases_agree_after_a_crash_and_a_lost_route(site: Site) -> None:
    host = site.hosts[2]
    kept, gone = allocate(host, "kept"), allocate(host, "gone")

    host.stop(signal.SIGKILL)
    run(*host.inside, "ip", "route", "del", kept, "metric", "6783")
    host.launch("--routes", "off", *site.peers_of(host))
    until("the route is back", lambda: {kept, gone} <= site.routed(host))
    assert allocate(host, "kept") == kept

    host.cli("release", "gone")
    until("its route is gone", lambda: site.routed(host) == {kept})
    host.cli("release", "kept")


def test_a_daemon_that_is_killed_during_the_wait_leaves_nothing(site: Site) -> None:
    host = site.hosts[2]
    with ThreadPoolExecutor(1) as threads:
        asked = threads.submit(host.fails, "claim", "waiting", "10.60.2.80/25")
        until("it waits", lambda: "10.60.2.80" in site.routed(host))
        host.stop(signal.SIGKILL)
        assert asked.result()[0]

    host.launch("--routes", "off", *site.peers_of(host))

    until("its routes are gone", lambda: not site.routed(host) and not site.tickets(host))
    assert host.cli("lookup", "waiting", check=False) == ""


def test_after_a_restart_a_host_takes_its_addresses_again_unless_another_one_has_them(site: Site) -> None:
    first, second, _ = site.hosts
    assert isinstance(second, RestartingHost)
    kept = allocate(second, "kept")
    second.cli("claim", "lost", "10.60.3.70/25")
    second.stop(signal.SIGKILL)
    for family in "-4", "-6":
        run(*second.inside, "ip", family, "route", "flush", "proto", "201")
    until("the address is free", lambda: first.cli("claim", "new", "10.60.3.70/25", check=False), 30)
    until("the new one is known", lambda: "10.60.3.70" in site.routed(second))

    second.launch_again("--routes", "off", *site.peers_of(second))

    until("the first address is back", lambda: site.routed(first) == {kept, "10.60.3.70"}, 30)
    second.cli("release", "kept")  # before the host has decided that it may keep the address
    until("the other one is named", lambda: "10.60.3.70 of lost was taken" in second.cli("status", check=False))
    until("the released one does not come back", lambda: site.routed(second) == {"10.60.3.70"})
    second.cli("release", "lost")
    first.cli("release", "new")


def test_a_host_that_has_lost_its_data_and_its_socket_keeps_the_addresses_of_its_containers(site: Site) -> None:
    first, second, host = site.hosts
    kept = allocate(host, "kept")
    until("another host knows the route", lambda: kept in site.routed(first))
    until("two hosts have all its leases", lambda: len(host.view("status")["copies"]["hosts"]) == 2)
    until("they have this one too", lambda: copied_to(first).get("kept") == copied_to(second).get("kept") == kept)
    former = "{name}.{uid}".format(**host.view("status")["peer"])

    host.stop(signal.SIGKILL)
    shutil.rmtree(host.data)
    host.socket.unlink()
    host.launch("--routes", "off", "--init", "observer", *site.peers_of(host))

    def is_back() -> bool:
        assert kept in site.routed(first), "others would take the address"
        return host.cli("lookup", "kept", check=False).startswith(kept)

    until("its lease is back", is_back)
    assert allocate(host, "kept") == kept
    host.cli("release", "kept")
    until("its route is gone", lambda: not site.routed(first))
    first.cli("remove-peer", former, "--off", "--yes")
    until("nothing is left to do", lambda: not first.view("status")["warnings"])


def test_a_member_keeps_its_address_although_its_routes_do_not_arrive(site: Site) -> None:
    first, second, _ = site.hosts
    with site.daemons.frozen(second.namespace):
        first.cli("claim", "early", "10.60.1.8/25")

        status, refusal = second.fails("claim", "late", "10.60.1.8/25")
    assert status != 0

    first.cli("release", "early")
    assert "in use by early on h1" in refusal


def test_hosts_without_a_routing_daemon_learn_later_who_was_first(site: Site) -> None:
    first, second, _ = site.hosts
    site.daemons.pause(second.namespace)
    until("no routes arrive", lambda: not site.routed(second))
    first.cli("claim", "early", "10.60.3.60/25")
    with stopped(first.daemon):
        second.cli("claim", "late", "10.60.3.60/25")

    site.daemons.resume(second.namespace)

    until("the second host tells", lambda: any("restart late" in one for one in second.view("status")["warnings"]), 60)
    assert not first.view("status")["warnings"]
    second.cli("release", "late")
    until("the warning ends", lambda: not second.view("status")["warnings"])
    first.cli("release", "early")


def test_where_routes_are_slower_than_settle_the_later_host_tells(site: Site) -> None:
    hosts = site.hosts[:2]
    with site.daemons.frozen(hosts[1].namespace):
        hosts[0].cli("claim", "hasty1", "10.60.1.9/25")
        with stopped(hosts[0].daemon):
            hosts[1].cli("claim", "hasty2", "10.60.1.9/25")

    def warning_hosts() -> list[Host]:
        return [host for host in hosts if any("restart hasty" in one for one in host.view("status")["warnings"])]

    until("one of them tells", warning_hosts, 60)
    assert len(warning_hosts()) == 1
    for host in hosts:
        host.cli("release", f"hasty{host.number}")


def test_while_a_routing_daemon_flaps_one_host_tells_of_each_address_that_both_have(site: Site) -> None:
    first, second, _ = site.hosts
    for number in range(4):
        site.daemons.pause(second.namespace)
        first.cli("claim", f"flap{number}-{first.name}", f"10.60.1.{20 + number}/25", check=False)
        with stopped(first.daemon):
            second.cli("claim", f"flap{number}-{second.name}", f"10.60.1.{20 + number}/25", check=False)
        site.daemons.resume(second.namespace)

    both = {
        f"flap{number}"
        for number in range(4)
        if all(host.cli("lookup", f"flap{number}-{host.name}", check=False) for host in (first, second))
    }

    def to_restart() -> list[str]:
        """The beginnings of the ids that the hosts say must be restarted."""
        warnings = [text for host in (first, second) for text in host.view("status")["warnings"]]
        return sorted(text.rpartition(" ")[2].partition("-")[0] for text in warnings if "restart flap" in text)

    assert both
    until("one of the two tells of each", lambda: to_restart() == sorted(both), 60)
    for host in (first, second):
        for number in range(4):
            host.cli("release", f"flap{number}-{host.name}", check=False)


def test_callers_that_wait_are_answered_when_the_daemon_stops(site: Site) -> None:
    host = site.hosts[2]
    with ThreadPoolExecutor(1) as threads:
        asked = threads.submit(host.fails, "claim", "waiting", "10.60.2.90/25")
        until("it waits", lambda: "10.60.2.90" in site.routed(host))
        assert host.stop() == 0

        assert asked.result() == (1, "ringipam: this host is shutting down: repeat the request")
    assert not run(*host.inside, "ip", "-6", "route", "show", "proto", "201")
    host.launch("--routes", "off", *site.peers_of(host))
    assert host.cli("lookup", "waiting", check=False) == ""


@pytest.mark.parametrize("holder", ["user:ann", "10.60.0.9"])
def test_only_containers_get_such_addresses(site: Site, holder: str) -> None:
    status, _ = site.hosts[0].http("POST", "/v1/leases", json.dumps({"id": holder, "pool": "edge"}))

    assert status == 400


@pytest.mark.parametrize("label", ["ringipam.ticket", "ringipam.also-on"])
def test_a_label_of_the_daemon_is_refused(site: Site, label: str) -> None:
    body = {"id": "evil", "labels": {label: "x"}}

    assert site.hosts[0].http("POST", "/v1/leases", json.dumps(body))[0] == 400


def test_an_address_that_the_host_excludes_is_not_chosen(tmp_path: Path) -> None:
    with Lab(tmp_path, 1) as lab:
        (host,) = lab.hosts
        lab.ranges = ()
        host.launch("--init", "observer", *(f"--exclude=10.61.0.{part}" for part in ("0/25", "128/26", "192/27")))
        ipam = {"type": "ringipam", "uniqueBy": "routes", "settle": 0.1, "excludeEnds": 31, "subnet": "10.61.0.0/24"}

        assert cni(host, "ADD", ipam)["ips"][0]["address"] == "10.61.0.224/24"


def test_r1_containers_get_such_addresses_by_cni_without_any_ring(tmp_path: Path) -> None:
    with Lab(tmp_path, 1) as lab:
        (host,) = lab.hosts
        lab.ranges = ()
        host.launch("--init", "observer")
        ranges = [[{"subnet": "10.61.0.0/24"}], [{"subnet": "fd61::/64"}]]
        ipam = {"type": "ringipam", "uniqueBy": "routes", "settle": 0.1, "excludeEnds": 100, "ranges": ranges}

        added = cni(host, "ADD", ipam)
        addresses = [one["address"] for one in added["ips"]]
        last = int(addresses[0].partition("/")[0].rpartition(".")[2])

        assert 100 <= last < 156
        assert addresses[1].startswith("fd61::")
        until("the address and two tickets are left", lambda: len(own_routes(host)) == 3)
        assert cni(host, "ADD", ipam)["ips"] == added["ips"]
        first = addresses[0].partition("/")[0]
        full = [{"subnet": "10.61.0.0/24", "rangeStart": first, "rangeEnd": first}]
        refused = cni(host, "ADD", {**ipam, "ranges": [full, ranges[1]]}, container="c2", is_done=False)
        assert "no free address in 10.61.0.0/24" in refused["msg"]
        assert len(own_routes(host)) == 3, "all or none"
        cni(host, "DEL", ipam)
        assert run(*host.inside, "ip", "route", "show", "proto", "201") == ""
        wrong = cni(host, "ADD", {**ipam, "uniqueBy": "rings"}, is_done=False)
        assert "ipam.uniqueBy is ring or routes" in wrong["msg"]


def test_an_address_is_free_again_although_the_kernel_did_not_tell(tmp_path: Path) -> None:
    """FRR recommends `skip_notify_on_dev_down`: then nobody hears that IPv6 routes are gone with their interface."""
    with Lab(tmp_path, 1) as lab:
        (host,) = lab.hosts
        lab.ranges = ()
        host.launch("--init", "observer")
        one = [{"subnet": "10.61.0.0/24", "rangeStart": "10.61.0.9", "rangeEnd": "10.61.0.9"}]
        ipam = {"type": "ringipam", "uniqueBy": "routes", "settle": 0.1, "ranges": [one]}
        cni(host, "ADD", ipam)
        ticket = own_routes(host)[0].split()[1]
        cni(host, "DEL", ipam)

        # another host has the address now
        run(*host.inside, "sysctl", "-qw", "net.ipv6.route.skip_notify_on_dev_down=1")
        for command in ("link add gone type veth peer name end", "link set end up", "link set gone up"):
            run(*host.inside, "ip", *command.split())
        run(*host.inside, "ip", "-6", "route", "add", ticket, "dev", "gone", "proto", "bird")
        said = cni(host, "ADD", ipam, is_done=False)["msg"]
        assert "in use" in said or "no free" in said
        run(*host.inside, "ip", "link", "set", "gone", "down")

        assert cni(host, "ADD", ipam)["ips"][0]["address"] == "10.61.0.9/24"


def own_routes(host: Host) -> list[str]:
    """The IPv6 routes that a host has published."""
    return run(*host.inside, "ip", "-6", "route", "show", "proto", "201").splitlines()


def cni(
    host: Host, command: str, ipam: object, container: str = "c1", *, is_done: bool = True
) -> dict[str, list[dict[str, str]]]:
    """Call the plugin as the CNI program does."""
    variables = {"COMMAND": command, "CONTAINERID": container, "NETNS": "/run/netns/none", "IFNAME": "eth0"}
    head = "".join(f"CNI_{key}={value}\0" for key, value in variables.items())
    config = {"cniVersion": "1.0.0", "name": "edge", "type": "ptp", "ipam": ipam}
    status, text = host.http("POST", "/v1/cni", f"{head}\0{json.dumps(config)}")
    found: dict[str, list[dict[str, str]]] = json.loads(text or "{}")
    assert (status == 200) == is_done, text
    return found


def test_further_ranges_beside_a_pool_have_their_own_length(site: Site) -> None:
    ipam = {"type": "ringipam", "pool": "edge", "ranges": [[{"subnet": "fd61::/64"}]]}

    cni(site.hosts[0], "ADD", ipam)

    assert {lease["subnet"] for lease in leases_of(site.hosts[0])} == {"10.60.0.0/25", "fd61::/64"}


@pytest.mark.feature("importing")
@pytest.mark.parametrize("subnet", ["10.60.0.0/25", "10.60.0.64/30", "10.62.0.0/25"], ids=["pool", "part", "no pool"])
def test_hand_back_reserves_what_a_host_outside_the_ring_has(site: Site, tmp_path: Path, subnet: str) -> None:
    start = subnet.rpartition(".")[0]
    host, route = site.hosts[0], (f"{start}.64/30", "via", site.hosts[1].address)
    run(*host.inside, "ip", "route", "add", *route)
    try:
        options = "--socket", str(host.socket), "--network", f"edge={subnet}"
        run(*host.inside, *RINGIPAM, "hand-back", str(tmp_path), *options)
    finally:
        run(*host.inside, "ip", "route", "del", *route)

    assert {path.name for path in (tmp_path / "edge").glob("*.6?")} == {f"{start}.{n}" for n in range(64, 68)}


@pytest.mark.feature("importing")
def test_a_host_that_needs_no_ring_hands_back(tmp_path: Path) -> None:
    ipam = {"type": "ringipam", "subnet": "10.63.0.0/24", "uniqueBy": "routes", "settle": 0.1}
    with Lab(tmp_path, 1) as lab:
        lab.ranges, [host] = (), lab.hosts
        host.launch("--init", "observer")
        [added] = cni(host, "ADD", ipam)["ips"]
        run(*host.inside, *RINGIPAM, "hand-back", str(tmp_path / "networks"), "--socket", str(host.socket))

    assert (tmp_path / "networks/edge" / added["address"].partition("/")[0]).read_text() == "c1\neth0"


def test_a_host_takes_no_gateway_that_a_container_of_a_member_has(site: Site) -> None:
    gateway = allocate(site.hosts[0], "first")
    variables = {"COMMAND": "ADD", "CONTAINERID": "second", "NETNS": "/nowhere/ns", "IFNAME": "eth0"}
    environment = "".join(f"CNI_{name}={value}\0" for name, value in variables.items())
    ipam = {"type": "ringipam", "pool": "edge", "gateway": gateway}
    network = {"cniVersion": "1.0.0", "name": "edge", "type": "ptp", "ipam": ipam}

    status, answer = site.hosts[1].http("POST", "/v1/cni", f"{environment}\0{json.dumps(network)}")
    assert status != 200

    site.hosts[0].cli("release", "first")
    assert f"{gateway} cannot be the gateway: first on h1 has it" in answer


def test_a_host_takes_no_gateway_of_which_only_a_ticket_shows_that_a_member_has_it(site: Site) -> None:
    one, *others = site.hosts
    for host in others:  # so there is no replica
        host.stop()
    gateway = allocate(one, "first")
    one.stop()
    others[0].launch("--routes", "off", *site.peers_of(others[0]))
    until("the ticket has arrived", lambda: gateway in site.routed(others[0]) and site.tickets(others[0]))

    refused = cni(others[0], "ADD", {"type": "ringipam", "pool": "edge", "gateway": gateway}, is_done=False)

    assert f"h1 or h3 may have the gateway {gateway} by routes" in refused["msg"]


def test_an_address_whose_lease_was_lost_is_not_issued_from_a_range_that_is_added(tmp_path: Path) -> None:
    """`status` says that nobody else gets it, and a claim that it needs none. But the ring looks at no routes."""
    with Lab(tmp_path, 1) as lab:
        (host,) = lab.hosts
        host.launch("--routes", "off", "--init", "alone")
        ipam = {"type": "ringipam", "uniqueBy": "routes", "settle": 0.1, "subnet": "10.61.0.0/29"}
        kept = cni(host, "ADD", ipam)["ips"][0]["address"]
        host.stop(signal.SIGKILL)
        shutil.rmtree(host.data)
        host.launch("--init", "alone")
        until("it names the address", lambda: "has lost the lease" in warnings(host), 30)
        run(*host.inside, "ip", "route", "add", "unreachable", "10.61.0.0/30", "proto", "201", "metric", "6783")

        assert host.http("POST", "/v1/ranges", json.dumps({"range": "10.61.0.0/29"}))[0] == 200

        routes = (*host.inside, "ip", "route", "show", "root", "10.61.0.0/29", "proto", "201")
        until("it removes the routes that it does not need", lambda: "10.61.0.0/30" not in run(*routes), 30)
        assert kept.partition("/")[0] in run(*routes).split()
        asked = ({"id": f"c{number}", "subnet": "10.61.0.0/29", "timeout_s": 5} for number in range(6))
        statuses = [host.http("POST", "/v1/leases", json.dumps(one))[0] for one in asked]
        assert statuses.count(201) == 5
        assert host.cli("claim", "kept", kept).strip() == kept
