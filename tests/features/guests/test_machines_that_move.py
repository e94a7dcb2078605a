"""Machines move between real hosts, and keep their addresses."""

import json
import os
import platform
import shutil
import signal
import socket
import subprocess
import tempfile
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from daemons import until
from emulated import LACKING, small_machine
from guest_hosts import RANGES, GuestHost, reaches
from lab import Lab

from ringipam import InUseError, NotReadyError, RequestError
from ringipam.kernel.namespaces import inside

pytestmark = [pytest.mark.long, pytest.mark.root, pytest.mark.needs("nft", "ip", "ping"), pytest.mark.feature("routes")]
NOBODY = 65534
PORT = 7
BOOT_S = 120
AS_NOBODY = (
    # Not every machine lets all users open /dev/net/tun, as distributions do. So the monitor gets a node of its own.
    *("unshare", "--mount", "sh", "-ec", 'mount -t tmpfs none /dev/net; mknod -m 666 /dev/net/tun c 10 200; exec "$@"'),
    *("sh", "setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups"),
)


@pytest.fixture
def hosts(tmp_path):
    with Lab(tmp_path, 3, *RANGES, host_type=GuestHost) as lab:
        lab.launch_all("--docker-api", "none")
        lab.hosts[0].client.prime()
        yield lab.hosts


def wait_until_reached(namespace, lease):
    until(f"{lease.address} is reached", lambda: reaches(namespace, lease.address), 30)


def test_a_machine_moves_after_a_disconnect_a_removal_and_a_leave(hosts):
    first, second, third = hosts
    _, client = third.start_guest("client")
    lease = first.client.allocate("machine:vm")
    namespace = first.new_namespace()
    first.client.connect_guest(lease, netns=namespace)
    assert second.client.allocate("machine:vm") == lease

    with pytest.raises(InUseError, match=f"is connected on {first.name}"):
        second.client.connect_guest(lease, tap=True)
    with pytest.raises(RequestError, match="belongs to another host"):
        second.client.connect_guest(first.client.allocate("container"), tap=True)
    assert second.links() == []

    first.client.disconnect_guest(lease)
    second.client.connect_guest(lease, netns=namespace)
    wait_until_reached(client, lease)

    former = second.peer
    second.stop(signal.SIGKILL)
    with pytest.raises(NotReadyError, match=f"{second.name} may have connected it"):
        first.client.connect_guest(lease, tap=True)

    second.client.disconnect_guest(lease)
    shutil.rmtree(second.data)
    second.launch("--docker-api", "none", first.endpoint, third.endpoint)
    until("the removal", lambda: is_removed(first, former), 40)
    until("the new host has the machine", lambda: is_connected(second, lease, namespace), 30)
    wait_until_reached(client, lease)

    second.client.leave()
    until("the link has gone", lambda: second.links() == [])
    until("the first host has the machine", lambda: is_connected(first, lease, namespace), 30)
    wait_until_reached(client, lease)


def test_a_machine_that_a_node_without_guests_has_leased_is_connected_on_a_host(tmp_path):
    source = """
        async def main():
            async with open_node(replace(config, peers=sys.argv[1:])) as node:
                await node.allocate("machine:vm")
                print("leased", flush=True)
                await asyncio.to_thread(sys.stdin.read)
        asyncio.run(main())
    """
    with Lab(tmp_path, 2, RANGES[0], host_type=GuestHost) as lab:
        controller, host = lab.hosts
        host.launch("--docker-api", "none", controller.endpoint)
        with controller.program(source, host.endpoint) as program:
            assert program.stdout.readline() == "leased\n", controller.log

            guest = host.client.connect_guest(host.client.allocate("machine:vm"), tap=True)

        assert host.links() == [guest.host_interface]


def is_removed(host, peer):
    try:
        host.client.remove_peers(peer, off=True)
    except RequestError, NotReadyError:
        return False
    return True


def is_connected(host, lease, namespace):
    try:
        host.client.connect_guest(lease, netns=namespace)
    except RequestError, NotReadyError:
        return False
    return True


@contextmanager
def monitor(host, guest, command, directory, *options):
    """Run QEMU as nobody on the tap of a guest. Yields a function that sends it a command of QMP."""
    path = directory / f"{host.name}.qmp"
    card = "-netdev", f"tap,id=tap,ifname={guest.host_interface},script=no,downscript=no"
    card += "-device", "virtio-net-pci,netdev=tap,romfile="
    whole = [*host.inside, *AS_NOBODY, *command, *card, "-qmp", f"unix:{path},server=on,wait=off", *options]
    with subprocess.Popen(whole, stdin=subprocess.DEVNULL) as process, socket.socket(socket.AF_UNIX) as control:
        try:
            until("QEMU listens", lambda: control.connect_ex(str(path)) == 0, 30)
            assert Path(f"/proc/{process.pid}").stat().st_uid == NOBODY
            control.settimeout(30)
            with control.makefile() as lines:

                def ask(name, **arguments):
                    control.sendall(json.dumps({"execute": name, "arguments": arguments}).encode())
                    return next(said for said in map(json.loads, lines) if said.keys() & {"return", "error"})["return"]

                ask("qmp_capabilities")
                yield ask
        finally:
            process.kill()


@pytest.mark.slow
@pytest.mark.needs("unshare", "setpriv")
@pytest.mark.skipif(bool(LACKING), reason=f"needs {LACKING}")
@pytest.mark.skipif(platform.machine() != "x86_64", reason="the guest runs this machine's BusyBox")
def test_a_real_machine_of_another_user_resumes_on_a_second_host_and_keeps_its_connection(hosts):
    first, second, third = hosts
    _, client = third.start_guest("client")
    lease = first.client.allocate("machine:vm")
    guest = first.client.connect_guest(lease, tap=True, owner=NOBODY)
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))  # nobody may not enter `tmp_path`
        command = small_machine(
            directory,
            f"/busybox ip link set eth0 mtu {guest.mtu} up",
            f"/busybox ip address add {guest.addresses[0]} dev eth0",
            f"/busybox ip route add default via {guest.gateways[0]} dev eth0 onlink",
            f"/busybox nc -l -p {PORT} -e /busybox cat",
        )
        os.chown(directory, NOBODY, NOBODY)
        stream = stack.enter_context(inside(client, socket.socket))
        stream.settimeout(30)

        with monitor(first, guest, command, directory) as ask:
            until("the machine has booted", lambda: stream.connect_ex((str(lease.address), PORT)) == 0, BOOT_S)
            stream.sendall(b"1")
            assert stream.recv(1) == b"1"
            ask("stop")
            ask("migrate", uri=f"exec:cat > {directory}/memory")
            until("the machine is saved", lambda: ask("query-migrate")["status"] == "completed", 60)
        first.client.disconnect_guest(lease)

        guest = second.client.connect_guest(second.client.allocate("machine:vm"), tap=True, owner=NOBODY)
        with monitor(second, guest, command, directory, "-incoming", f"exec:cat {directory}/memory") as ask:
            until("the machine is loaded", lambda: ask("query-status")["status"] == "paused", 60)
            ask("cont")
            wait_until_reached(client, lease)
            stream.sendall(b"2")
            assert stream.recv(1) == b"2"
