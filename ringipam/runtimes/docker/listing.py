"""Passes on Docker's list of networks, and nothing else. `ringipam-docker@.service` runs it for each connection.

It runs as root, so that the daemon needs no access to Docker's API. Whatever the caller sends is ignored. The answer
has the form of Docker's own, with only the name, the driver and the subnets of each network.

It imports only a little of the standard library, as a new network waits for it.
"""

import json
import socket
import subprocess
import sys
from typing import Any

WAIT_S = 20.0
REQUEST_BYTES_MAX = 4_096


def would_start_docker() -> bool:
    """Whether Docker is stopped, and systemd would start it for a question."""
    command = "systemctl", "is-active", "docker.socket", "docker.service"
    try:
        states = subprocess.run(command, capture_output=True, text=True, check=False).stdout.split()
    except OSError:
        return False
    return states in (["active", "inactive"], ["active", "failed"], ["active", "deactivating"])


def read_networks(path: str) -> list[dict[str, Any]]:
    """Raises OSError and ValueError."""
    with socket.socket(socket.AF_UNIX) as docker:
        docker.settimeout(WAIT_S)
        docker.connect(path)
        docker.sendall(b"GET /networks HTTP/1.0\r\nHost: docker\r\n\r\n")  # the answer to HTTP/1.0 has no chunks
        with docker.makefile("rb") as answer:
            head, _, body = answer.read().partition(b"\r\n\r\n")
    if head.split()[1:2] != [b"200"]:
        raise ValueError("it has refused the request")
    return list(map(_reduced, json.loads(body)))


def _reduced(network: dict[str, Any]) -> dict[str, Any]:
    """Labels and options can have secrets."""
    ipam = network.get("IPAM") or {}
    subnets = [{"Subnet": config.get("Subnet")} for config in ipam.get("Config") or ()]
    reduced = {"Driver": ipam.get("Driver"), "Config": subnets}
    return {"Name": network.get("Name"), "Driver": network.get("Driver"), "IPAM": reduced}


def answer_for(path: str) -> tuple[str, str]:
    """Return the status and the body."""
    if would_start_docker():
        return "503 Service Unavailable", "Docker is stopped"
    try:
        return "200 OK", json.dumps(read_networks(path))
    except (OSError, ValueError) as error:
        return "502 Bad Gateway", f"cannot read Docker at {path}: {error}"


def main(path: str) -> None:
    with socket.socket(fileno=sys.stdin.fileno()) as caller:
        caller.settimeout(WAIT_S)
        caller.recv(REQUEST_BYTES_MAX)  # a socket that is closed with unread data resets the connection
        status, text = answer_for(path)
        body = text.encode()
        caller.sendall(f"HTTP/1.1 {status}\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body)


if __name__ == "__main__":
    main(sys.argv[1])
