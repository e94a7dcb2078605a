"""A platform for sandboxes on several hosts. Run `sandbox_platform.py HOST…`, and type:

start CUSTOMER NAME [offline] [HOST_PORT:PORT]…
stop CUSTOMER NAME
"""

import shutil
import subprocess
import sys
from pathlib import Path

from ringipam import Config, RingIpamError, open_host

OURS = {"platform": "sandboxes"}
NAMESPACES = Path("/run/netns")
config = Config("10.32.0.0/16", peers=sys.argv[1:], password_file="password", dns=True)


def start(customer: str, name: str, *options: str) -> str:
    sandbox = f"{customer}.{name}"
    pairs = [option.split(":") for option in options if option != "offline"]
    ports = {outer: int(inner) for outer, inner in pairs}
    host.create_network(customer, size=24)  # other customers reach only its published ports
    lease = host.allocate(sandbox, pool=customer, labels={**OURS, "dns": name})
    if not (NAMESPACES / sandbox).exists():
        subprocess.run(["ip", "netns", "add", sandbox], check=True)
    files = Path("/etc/netns", sandbox)
    files.mkdir(parents=True, exist_ok=True)
    reach = "network" if "offline" in options else "outside"
    host.connect_guest(lease, netns=sandbox, resolv_conf=files / "resolv.conf", reach=reach, ports=ports)
    return str(lease.address)


def stop(customer: str, name: str) -> str:
    sandbox = f"{customer}.{name}"
    host.release(sandbox)  # removes the link and its ports first
    subprocess.run(["ip", "netns", "delete", sandbox])
    shutil.rmtree(Path("/etc/netns", sandbox), ignore_errors=True)
    return "stopped"


with open_host(config) as host:
    # Sandboxes outlast this program, with their ports. After a restart, it only releases those that have ended.
    host.reconcile([path.name for path in NAMESPACES.glob("*")], older_than=0, labels=OURS)
    for line in sys.stdin:
        try:
            action, *words = line.split()
            print({"start": start, "stop": stop}[action](*words), flush=True)
        except RingIpamError as error:
            print(f"refused: {error}", flush=True)
        except (KeyError, TypeError, ValueError):
            print(__doc__, flush=True)
