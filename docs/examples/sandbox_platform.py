"""A platform for sandboxes on several hosts. Run `sandbox_platform.py HOST…`, and type:

start CUSTOMER NAME [offline] [HOST_PORT:PORT]…
stop CUSTOMER NAME
"""

import shutil
import subprocess
import sys
from pathlib import Path

from ringipam import Client, Config, RingIpamError, open_host

OURS = {"platform": "sandboxes"}


class Platform:
    def __init__(self, host: Client, root: Path = Path("/")) -> None:
        self.host = host
        self.root = root
        # Sandboxes outlast this program, with their ports. After a restart, it only releases those that have ended.
        host.reconcile([path.name for path in root.glob("run/netns/*")], older_than=0, labels=OURS)

    def start(self, customer: str, name: str, *options: str) -> str:
        sandbox = f"{customer}.{name}"
        pairs = [option.split(":") for option in options if option != "offline"]
        ports = {outer: int(inner) for outer, inner in pairs}
        self.host.create_network(customer, size=24)  # other customers reach only its published ports
        lease = self.host.allocate(sandbox, pool=customer, labels={**OURS, "dns": name})
        if not (self.root / "run/netns" / sandbox).exists():
            subprocess.run(["ip", "netns", "add", sandbox], check=True)
        files = self.root / "etc/netns" / sandbox
        files.mkdir(parents=True, exist_ok=True)
        reach = "network" if "offline" in options else "outside"
        self.host.connect_guest(lease, netns=sandbox, resolv_conf=files / "resolv.conf", reach=reach, ports=ports)
        return str(lease.address)

    def stop(self, customer: str, name: str) -> str:
        sandbox = f"{customer}.{name}"
        self.host.release(sandbox)  # removes the link and its ports first
        subprocess.run(["ip", "netns", "delete", sandbox])
        shutil.rmtree(self.root / "etc/netns" / sandbox, ignore_errors=True)
        return "stopped"


if __name__ == "__main__":
    with open_host(Config("10.32.0.0/16", peers=sys.argv[1:], password_file="password", dns=True)) as host:
        platform = Platform(host)
        for line in sys.stdin:
            try:
                action, *words = line.split()
                print({"start": platform.start, "stop": platform.stop}[action](*words), flush=True)
            except RingIpamError as error:
                print(f"refused: {error}", flush=True)
            except KeyError, TypeError, ValueError:
                print(__doc__, flush=True)
