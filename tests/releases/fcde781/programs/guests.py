"""Is a whole host, and connects two network namespaces and a tap. It needs root, and namespaces of its own."""

import subprocess

from ringipam import Config, InUseError, open_host

OURS = {"runtime": "sandboxes"}


def inside(name: str, *command: str) -> str:
    return subprocess.run(["ip", "netns", "exec", name, *command], capture_output=True, text=True, check=True).stdout


if __name__ == "__main__":
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    config = Config("10.32.0.0/16", data_dir="guests", socket="guests.sock", listen="127.0.0.1:0", init="alone")
    with open_host(config) as host:
        assert host.reconcile([], older_than=0, labels=OURS) == []
        for name, address in ("web", "10.32.0.1/32"), ("db", "10.32.0.2/32"):
            subprocess.run(["ip", "netns", "add", name], check=True)
            guest = host.connect_guest(host.allocate(name, labels=OURS), netns=name)
            assert (guest.addresses, guest.gateways) == ([address], ["169.254.1.1"])
        inside("web", "ping", "-c", "1", "-W", "10", "10.32.0.2")

        host.connect_guest(host.lookup("web"), netns="web", reach="hosts", ports={8080: 80, "5353/udp": 53})
        try:
            host.connect_guest(host.lookup("db"), netns="db", ports={8080: 80})
        except InUseError as error:
            assert "port" in error.details
        else:
            raise AssertionError("two guests have one port")
        host.connect_guest(host.lookup("db"), netns="db", reach="network")
        inside("db", "ping", "-c", "1", "-W", "10", "10.32.0.1")

        machine = host.allocate("machine:vm1")
        tap = host.connect_guest(machine, tap=True, owner="nobody", queues=4).host_interface
        subprocess.run(["ip", "link", "show", tap], check=True)
        host.disconnect_guest(machine)
        assert [lease.number for lease in host.lookup("machine:vm1")] == [machine.number]

        host.release("db")
        assert "eth0" not in inside("db", "ip", "link")
