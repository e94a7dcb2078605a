"""A runtime for several hosts. Run `runtime.py HOST…`, and type `start NAME` or `stop NAME`."""

import subprocess
import sys
from pathlib import Path

from ringipam import Config, open_host

OURS = {"runtime": "sandboxes"}
config = Config("10.32.0.0/16", peers=sys.argv[1:], password_file="password", dns=True)

with open_host(config) as host:
    running = [path.name for path in Path("/run/netns").glob("*")]
    host.reconcile(running, older_than=0, labels=OURS)  # releases what a crash has left
    for line in sys.stdin:
        action, name = line.split()
        if action == "start":
            lease = host.allocate(name, labels=OURS)
            subprocess.run(["ip", "netns", "add", name])  # a sandbox that runs keeps its address
            Path("/etc/netns", name).mkdir(parents=True, exist_ok=True)
            guest = host.connect_guest(lease, netns=name, resolv_conf=f"/etc/netns/{name}/resolv.conf")
            print(*guest.addresses, flush=True)
        elif action == "stop" and host.lookup(name):
            host.release(name)  # removes the link first
            subprocess.run(["ip", "netns", "delete", name])
