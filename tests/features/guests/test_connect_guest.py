"""A root client connects guests to a real daemon, and no link outlasts its lease."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import trio
from daemons import until, warnings
from guest_hosts import RANGES, GuestHost, interfaces, reaches, shell
from lab import Lab, entering

from ringipam import (
    ArgumentTypeError,
    AsyncClient,
    Client,
    InUseError,
    NotFoundError,
    NotReadyError,
    RequestError,
)
from ringipam.client import wiring
from ringipam.kernel.namespaces import inside

sys.path.insert(0, str(Path(__file__).parents[2] / "releases"))


pytestmark = [
    pytest.mark.long,
    pytest.mark.root,
    pytest.mark.needs("nft", "ip", "ping"),
    pytest.mark.feature("routes", "dns"),
]
OURS = {"runtime": "test"}
PLAN = {"pool": {"lan": {"cidr": "10.32.200.0/24", "managed": False}, "named": {"cidr": "10.32.201.0/24"}}}


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    """Two hosts, and a third machine on their LAN that has no route to guests."""
    with Lab(tmp_path_factory.mktemp("guests"), 3, *RANGES, host_type=GuestHost) as lab:
        first, second, _ = lab.hosts
        for host, other in (first, second), (second, first):
            host.sh(f"ip address add fd77::{host.number}/64 dev br0 nodad; sysctl -qw net.ipv4.ip_forward=0")
            host.launch("--dns", "--dns-upstream", "192.168.77.3", "--docker-api", "none", other.endpoint)
        first.client.prime()
        first.client.apply(PLAN)
        yield lab


@pytest.fixture
def host(lab):
    yield lab.hosts[0]
    for host in lab.hosts[:2]:
        for holder in {lease.id for lease in host.client.leases()}:
            host.client.release(holder)
        assert host.links() == []


@pytest.fixture
def alone(tmp_path):
    with Lab(tmp_path, 1, *RANGES, host_type=GuestHost) as lab:
        yield lab.hosts[0]


@pytest.mark.sample
def test_guests_of_both_families_reach_each_other_between_hosts_and_reach_the_outside(lab, host):
    other, outside = lab.hosts[1:]
    web = host.client.allocate_all("web", RANGES)
    db = other.client.allocate_all("db", RANGES)
    namespace = host.new_namespace()

    guest = host.client.connect_guest(web, netns=namespace)
    other.client.connect_guest(db, netns=f"/run/netns/{other.new_namespace()}")

    assert guest.addresses == [f"{web[0].address}/32", f"{web[1].address}/128"]
    assert (guest.gateways, guest.mtu) == (["169.254.1.1", "fe80::1"], 1500)
    assert (guest.name_servers, guest.search_domain) == (["169.254.53.53"], "ringipam.internal")
    assert host.links() == [guest.host_interface] == [f"vethr{web[0].number[-10:]}"]
    outside.sh("ip address replace fd77::3/64 dev br0 nodad")
    for address in (db[0].address, db[1].address, outside.address, "fd77::3"):
        until(f"the guest reaches {address}", lambda address=address: reaches(namespace, address))
    assert reaches(host.namespace, web[0].address)
    assert warnings(host) == warnings(other) == ""


def test_a_guest_keeps_its_address_among_guests_and_cannot_send_from_another_one(host):
    web, inner = host.start_guest("web")
    db, target = host.start_guest("db")
    counting = "add table ip t; add chain ip t c {{ type filter hook input priority 0; }}; add rule ip t c {} counter"
    shell(target, f"nft '{counting.format(f'ip saddr != {web.address}')}'")
    shell(inner, "ip address add 10.32.99.99/32 dev eth0")

    assert reaches(inner, db.address)
    assert not reaches(inner, db.address, "-I", "10.32.99.99")
    assert "counter packets 0 " in shell(target, "nft list table ip t")


def test_the_rules_for_guests_return_after_a_flush(lab, host):
    _, namespace = host.start_guest("web")

    host.sh("nft flush ruleset")

    until("the guest is masqueraded again", lambda: reaches(namespace, lab.hosts[2].address))


def test_a_guest_is_named_by_a_process_or_a_descriptor(host):
    first, second = host.new_namespace(), host.new_namespace()
    with subprocess.Popen([*entering(first), "sh", "-c", "echo; exec cat"], stdin=-1, stdout=-1) as process:
        process.stdout.readline()
        host.client.connect_guest(host.client.allocate("a"), pid=process.pid)
    with open(f"/run/netns/{second}") as file:
        host.client.connect_guest(host.client.allocate("b"), fd=file.fileno(), interface="net1")

    assert "eth0" in interfaces(first)
    assert "net1" in interfaces(second)


def test_a_tap_stays_for_its_machine_and_goes_with_its_lease(host):
    lease = host.client.allocate("vm")

    guest = host.client.connect_guest(lease, tap=True)

    assert host.client.connect_guest(lease, tap=True) == guest
    assert "tun type tap" in host.sh(f"ip -details link show {guest.host_interface}")
    assert guest.host_interface in host.sh(f"ip route show {lease.address}")
    host.cli("release", "vm")
    assert host.links() == []


OPEN_TAP = """
import fcntl, os, struct, sys
name, user, queues = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
devices = [os.open("/dev/net/tun", os.O_RDWR) for _ in range(queues)]
os.setuid(user)
for device in devices:
    fcntl.ioctl(device, 0x400454CA, struct.pack("16sH22x", name.encode(), 0x5102 if queues > 1 else 0x5002))
"""


def can_open(host, guest, user, queues=1):
    """Open a tap as the monitor of a virtual machine does."""
    command = [*host.inside, sys.executable, "-IS", "-c", OPEN_TAP, guest.host_interface, str(user), str(queues)]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def test_only_root_and_its_owner_open_a_tap_with_the_queues_that_it_was_made_for(host):
    plain = host.client.connect_guest(host.client.allocate("plain"), tap=True)
    named = host.client.connect_guest(host.client.allocate("named"), tap=True, owner="nobody", queues=1)
    wide = host.client.connect_guest(host.client.allocate("wide"), tap=True, owner=3_000_000_000, queues=4)

    assert (can_open(host, plain, 0), can_open(host, plain, 65534)) == (True, False)
    assert (can_open(host, named, 65534), can_open(host, named, 1234)) == (True, False)
    assert (can_open(host, wide, 3_000_000_000, 4), can_open(host, wide, 65534, 4)) == (True, False)


def test_a_tap_keeps_its_owner_and_its_queues(host):
    lease = host.client.allocate("vm")
    guest = host.client.connect_guest(lease, tap=True, owner=1234, queues=4)

    assert host.client.connect_guest(lease, tap=True) == guest
    assert host.client.connect_guest(lease, tap=True, owner=1234, queues=2) == guest
    with pytest.raises(InUseError, match="belongs to the user 1234"):
        host.client.connect_guest(lease, tap=True, owner=0)
    with pytest.raises(InUseError, match="made for several queues"):
        host.client.connect_guest(lease, tap=True, queues=1)

    assert can_open(host, guest, 1234, 4)


def test_a_tap_without_an_owner_stays_as_it_is(host):
    lease = host.client.allocate("vm")
    name = f"vethr{lease.number[-10:]}"
    host.sh(f"ip tuntap add {name} mode tap; ip link set {name} address 02:11:22:33:44:55")

    host.client.connect_guest(lease, tap=True, owner=1234)

    details = host.sh(f"ip -details link show {name}")
    assert "02:11:22:33:44:55" in details
    assert " user " not in details


def test_a_repeated_call_keeps_the_link_and_adds_what_is_missing(host):
    lease, namespace = host.start_guest("web")
    before = shell(namespace, "ip -oneline link show eth0")
    shell(namespace, "ip address flush dev eth0")
    second = host.client.allocate("web", pool="named")

    host.client.connect_guest([lease, second], netns=namespace)

    assert shell(namespace, "ip -oneline link show eth0").split()[:2] == before.split()[:2]
    assert reaches(host.namespace, lease.address)
    assert f"src {second.address}" in shell(namespace, "ip route get 10.32.201.200")


@pytest.mark.parametrize("state", ["up", "down"])
def test_the_end_of_any_lease_of_a_list_removes_the_shared_link(host, state):
    leases = host.client.allocate_all("web", RANGES)
    guest = host.client.connect_guest(leases, netns=host.new_namespace())
    host.sh(f"ip link set {guest.host_interface} {state}")

    host.client.release(leases[1])

    assert host.links() == []
    assert host.client.lookup("web") == leases[:1]


def test_the_link_of_a_user_goes_when_another_host_releases_it(lab, host):
    lease, _ = host.start_guest("user:ada")
    other = lab.hosts[1].client
    until("the other host knows the lease", lambda: other.lookup("user:ada"))

    other.release(lease)

    until("the link is gone", lambda: not host.links())


def test_a_host_that_leaves_and_drops_its_leases_removes_their_links(tmp_path):
    with Lab(tmp_path, 2, *RANGES, host_type=GuestHost) as lab:
        lab.launch_all()
        host = lab.hosts[0]
        host.start_guest("web")
        with pytest.raises(RequestError):
            host.client.leave()
        assert len(host.links()) == 1

        host.client.leave(drop_leases=True)

        assert host.links() == []


def test_a_second_interface_in_another_subnet_works(host):
    _, namespace = host.start_guest("web")
    second = host.client.allocate("web", pool="named")
    peer, _ = host.start_guest("peer", pool="named")

    host.client.connect_guest(second, netns=namespace, interface="eth1")

    assert f"dev eth1 src {second.address}" in shell(namespace, f"ip route get {peer.address}")
    assert reaches(namespace, peer.address)


def test_disconnecting_keeps_the_lease_and_never_hits_a_later_holder_of_the_address(host):
    old, namespace = host.start_guest("old")
    host.client.disconnect_guest(old)
    assert (host.links(), host.client.lookup("old")) == ([], [old])
    host.client.release(old)
    new = host.client.claim("new", old.interface)
    guest = host.client.connect_guest(new, netns=namespace)

    host.client.disconnect_guest(old)

    assert host.links() == [guest.host_interface]


def test_a_dry_run_or_a_refused_release_removes_nothing(host):
    lease, _ = host.start_guest("web", labels=OURS)

    assert host.client.reconcile([], older_than=0, labels=OURS, dry_run=True) == [lease]
    with pytest.raises(NotFoundError):
        host.client.release("web", lease="0" * 16)

    assert len(host.links()) == 1


def test_a_release_touches_no_link_of_another_program(host):
    host.start_guest("web")
    lease = host.client.allocate("theirs")
    host.sh(f"ip link add vethrouter up type veth; ip link set veth0 up; ip route add {lease.address} dev vethrouter")
    namespace = host.new_namespace()

    with pytest.raises(InUseError, match=r"already routes .* to vethrouter"):
        host.client.connect_guest(lease, netns=namespace)
    host.client.release(lease)

    assert "eth0" not in interfaces(namespace)
    assert "vethrouter" in host.links()
    host.sh("ip link delete vethrouter")


def test_reconcile_removes_the_links_of_many_guests_and_keeps_the_others(host):
    kept, _ = host.start_guest("kept", labels=OURS)
    for number in range(20):
        host.client.connect_guest(host.client.allocate(f"vm{number}", labels=OURS), tap=True)

    released = host.client.reconcile(["kept"], older_than=0, labels=OURS)

    assert len(released) == 20
    assert host.links() == [f"vethr{kept.number[-10:]}"]


def test_a_lease_that_ends_while_its_guest_is_wired_leaves_no_link(host, monkeypatch):
    lease = host.client.allocate("web")
    connect = wiring.connect

    def release_first(*arguments):
        host.client.release(lease)
        return connect(*arguments)

    monkeypatch.setattr(wiring, "connect", release_first)

    with pytest.raises(NotFoundError, match="released"):  # the host may remove the link before the call ends
        host.client.connect_guest(lease, netns=host.new_namespace())
    assert host.links() == []


def test_async_calls_connect_guests_side_by_side(host):
    async def start(client, number):
        await client.connect_guest(await client.allocate(f"vm{number}"), tap=True)

    async def main():
        async with AsyncClient(host.socket) as client, trio.open_nursery() as nursery:
            for number in range(8):
                nursery.start_soon(start, client, number)

    inside(host.namespace, lambda: trio.run(main))

    assert len(host.links()) == 8


def test_the_name_servers_are_written_in_place_and_never_through_a_symbolic_link(host, tmp_path):
    lease = host.client.allocate("web")
    namespace = host.new_namespace()
    file = tmp_path / "resolv.conf"
    file.write_text("nameserver 198.51.100.1\n" * 9)
    inode = file.stat().st_ino
    (tmp_path / "link").symlink_to(file)
    (tmp_path / "etc").symlink_to(tmp_path)

    for path in (tmp_path / "link", tmp_path / "etc/resolv.conf"):
        with pytest.raises(RequestError, match="is a symbolic link"):
            host.client.connect_guest(lease, netns=namespace, resolv_conf=path)
    assert (host.links(), file.read_text().count("198.51.100.1")) == ([], 9)
    host.client.connect_guest(lease, netns=namespace, resolv_conf=file)

    assert file.read_text() == "nameserver 169.254.53.53\nsearch ringipam.internal\n"
    assert file.stat().st_ino == inode


def test_leases_that_no_guest_can_have_are_refused_without_a_link(lab, host):
    released = host.client.allocate("released")
    host.client.release(released)
    refused = [
        (released, NotFoundError, "was released"),
        (lab.hosts[1].client.allocate("far"), NotFoundError, "another host"),
        (host.client.allocate("block", block=28), RequestError, "is a block"),
        (host.client.claim("printer", "10.32.200.9/24"), RequestError, "pool lan, which is on a LAN"),
        ([], RequestError, "1 to 14 leases"),
        ("web", ArgumentTypeError, "a Lease"),
    ]

    for lease, error, text in refused:
        with pytest.raises(error, match=text):
            host.client.connect_guest(lease, netns=host.new_namespace())

    assert host.links() == []


def test_places_where_no_guest_can_be_are_refused_without_a_link(host, tmp_path):
    busy, taken = host.start_guest("busy")
    lease = host.client.allocate("web")
    (tmp_path / "file").touch()
    refused = [
        (busy, {"netns": host.new_namespace()}, InUseError, "connected to another guest"),
        (host.client.allocate("web", pool="named"), {"netns": taken}, InUseError, "has an interface eth0 already"),
        (lease, {"netns": taken, "interface": "eth1"}, InUseError, "in one call, as a list"),
        ([busy, lease], {"netns": taken, "resolv_conf": tmp_path / "no/file"}, RequestError, "resolv_conf=.*no/file"),
        (lease, {"netns": "no-such-namespace"}, NotFoundError, "there is no network namespace"),
        (lease, {"netns": tmp_path / "file"}, RequestError, "is not a network namespace"),
        (lease, {"netns": host.namespace}, RequestError, "the host's own"),
        (lease, {"netns": taken, "interface": "a/b"}, RequestError, "a name such as eth0"),
        (lease, {"netns": taken, "tap": True}, RequestError, "exactly one of"),
        (lease, {"tap": True, "reach": "all"}, RequestError, "reach is network, outside or hosts: not 'all'"),
        (lease, {"tap": True, "reach": None}, ArgumentTypeError, "reach"),
        (lease, {"netns": taken, "owner": 0}, RequestError, "only with tap=True"),
        (lease, {"netns": taken, "queues": 2}, RequestError, "only with tap=True"),
        (lease, {"tap": True, "owner": "no-such-user"}, RequestError, "there is no user 'no-such-user'"),
        (lease, {"tap": True, "owner": -1}, RequestError, "a number from 0 to"),
        (lease, {"tap": True, "owner": True}, ArgumentTypeError, "owner"),
        (lease, {"tap": True, "queues": 0}, RequestError, "queues is a number from 1 to 256"),
        (lease, {"tap": True, "queues": "4"}, ArgumentTypeError, "queues"),
        (lease, {}, RequestError, "exactly one of"),
    ]

    for given, place, error, text in refused:
        with pytest.raises(error, match=text):
            host.client.connect_guest(given, **place)
    with Client(host.socket) as elsewhere, pytest.raises(RequestError, match="not in the network namespace"):
        inside(taken, lambda: elsewhere.connect_guest(lease, tap=True))

    assert f" {lease.address}/" not in shell(taken, "ip address")
    assert len(host.links()) == 1


def test_the_metrics_count_the_admissions(host):
    host.start_guest("web")

    assert 'verb="admit_guest"' in host.client.metrics()


def refusal_of(host):
    with pytest.raises(RequestError) as refused:
        host.client.connect_guest(host.client.allocate("web"), netns=host.new_namespace())
    assert host.links() == []
    return refused.value.message


def test_a_host_without_routes_refuses_guests(alone):
    alone.launch("--routes", "off")

    assert "--routes off" in refusal_of(alone)


def test_a_host_without_nft_refuses_guests(alone, tmp_path, monkeypatch):
    (tmp_path / "nsenter").symlink_to(shutil.which("nsenter"))
    with monkeypatch.context() as patch:
        patch.setenv("PATH", str(tmp_path))
        alone.launch()

    assert "install nftables" in refusal_of(alone)


def test_forwarding_is_switched_on_only_for_the_guests_family_and_never_at_the_cost_of_the_default_route(alone):
    alone.sh("sysctl -qw net.ipv4.ip_forward=0 net.ipv6.conf.all.forwarding=0 net.ipv6.conf.br0.accept_ra=1")
    alone.sh("ip -6 route add default via fe80::99 dev br0 proto ra")
    alone.launch()
    assert "guests" not in alone.sh("nft list tables")

    alone.start_guest("four")
    settings = "sysctl -n net.ipv4.ip_forward net.ipv6.conf.all.forwarding net.ipv6.conf.br0.accept_ra"
    assert alone.sh(settings).split() == ["1", "0", "1"]

    alone.start_guest("six", subnet=RANGES[1])
    assert alone.sh(settings).split() == ["1", "1", "2"]


def test_guests_outlast_the_daemon_and_the_next_one_removes_their_links_or_keeps_their_leases(alone):
    alone.launch()
    lease, namespace = alone.start_guest("web")
    alone.stop()
    assert reaches(namespace, alone.address)

    without_rights = ("setpriv", "--bounding-set=-net_admin", sys.executable)
    command = [*alone.inside, *without_rights, *alone.command("--insecure")[len(alone.inside) + 1 :]]
    alone.daemon = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    until("the daemon answers", alone.answers, 60)
    with pytest.raises(NotReadyError, match="cannot be removed"):
        alone.client.release(lease)
    alone.stop()

    alone.launch()
    assert alone.client.release(lease) == [lease]
    assert alone.links() == []
