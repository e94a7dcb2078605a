"""The program of `ringipam-docker@.service` passes on Docker's list of networks, and nothing else."""

import json
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from support.docker_api import NETWORK

DANGEROUS = b"POST /containers/create HTTP/1.1\r\nHost: docker\r\n\r\n"


def passed_on(docker: Path, request: bytes) -> bytes:
    """Start the program as systemd does, with the connection as its standard input."""
    ours, theirs = socket.socketpair()
    with ours, ours.makefile("rb") as answer:
        with theirs:
            ours.sendall(request)
            command = sys.executable, "-m", "ringipam.runtimes.docker.listing", str(docker)
            subprocess.run(command, stdin=theirs, env={"PATH": ""}, check=True, timeout=60)
        return answer.read()


def test_any_request_gets_only_names_drivers_and_subnets(tmp_path: Path) -> None:
    def play_docker() -> bytes:
        with docker.accept()[0] as connection:
            asked = connection.recv(4_096)
            connection.sendall(b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps([NETWORK | {"Labels": {"key": "x"}}]).encode())
        return asked

    with socket.socket(socket.AF_UNIX) as docker, ThreadPoolExecutor(1) as thread:
        docker.settimeout(60)
        docker.bind(str(tmp_path / "d"))
        docker.listen()
        asked = thread.submit(play_docker)
        head, _, body = passed_on(tmp_path / "d", DANGEROUS).partition(b"\r\n\r\n")

    assert asked.result().startswith(b"GET /networks ")
    assert head.startswith(b"HTTP/1.1 200")
    ipam = {"Driver": "ringipam", "Config": [{"Subnet": "10.32.5.0/24"}]}
    assert json.loads(body) == [{"Name": "n1", "Driver": "bridge", "IPAM": ipam}]


def test_a_missing_docker_is_an_error_and_no_empty_list(tmp_path: Path) -> None:
    assert passed_on(tmp_path / "missing", DANGEROUS).startswith(b"HTTP/1.1 502")
