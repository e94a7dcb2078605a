"""Runs a Serf agent on each host of a lab, with its default timing and with encryption. Needs Debian's `serf`."""

import base64
import json
import secrets
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager

lazy from lab import Host

PROGRAM = "serf"
JOINED = "EventMemberJoin"
"""An agent logs this for each member, also for itself."""


@contextmanager
def agents(hosts: Sequence[Host], seeds: Sequence[Host]) -> Iterator[list[int]]:
    """Start the agents, and yield their process ids."""
    settings = {
        "encrypt_key": base64.b64encode(secrets.token_bytes(32)).decode(),
        "retry_join": [seed.address for seed in seeds],
        "retry_interval": "1s",
    }
    with ExitStack() as stack:
        processes = []
        for host in hosts:
            file = host.directory / "serf.json"
            file.write_text(json.dumps({**settings, "node_name": host.name, "bind": host.address}))
            command = [*host.inside, PROGRAM, "agent", "-config-file", str(file)]
            with (host.directory / "serf.log").open("w") as log:
                agent = stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
            stack.callback(agent.kill)
            processes.append(agent.pid)
        yield processes


def knows_all(host: Host) -> bool:
    """The log is read, as a question would cost the agent time."""
    lines = (host.directory / "serf.log").read_text().splitlines()
    return len({line.partition(JOINED)[2] for line in lines if JOINED in line}) == len(host.lab.hosts)
