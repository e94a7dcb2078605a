"""Connections from many strangers cannot fill the log of a real daemon."""

import json
import socket
from typing import Any

from ports import free_port
from process import Daemon

from ringipam.host.journal import LINES_MAX

SOURCES = 200


def knock(source: str, endpoint: tuple[str, int]) -> None:
    """Send an invalid message from `source` and wait until the daemon closes the connection."""
    with socket.create_connection(endpoint, timeout=20, source_address=(source, 0)) as stranger:
        stranger.sendall(b"\x00\x00\x00\x04nope")
        assert stranger.recv(1) == b""


def test_connections_of_strangers_are_logged_in_a_few_lines_and_a_count(daemon: Daemon) -> None:
    endpoint = "127.0.0.1", free_port()
    daemon.options = ("--listen", f"{endpoint[0]}:{endpoint[1]}", "--log-format", "json")
    client = daemon.start()

    for number in range(SOURCES):
        knock(f"127.0.1.{number + 1}", endpoint)
    client.allocate("c1")
    client.close()
    assert daemon.stop() == 0

    lines: list[dict[str, Any]] = [json.loads(line) for line in daemon.log.splitlines()]
    closed = [line for line in lines if line["event"].startswith("closed a connection from ")]
    left_out = [line["event"] for line in lines if "similar lines were left out" in line["event"]]
    assert closed[0]["peer"] == "127.0.1.1"
    # On a slow machine the lines fall into several windows. The counts must still include every line.
    summarised = sum(int(event.split()[0]) for event in left_out)
    assert len(closed) + summarised == SOURCES
    assert len(closed) <= LINES_MAX * (len(left_out) + 1)
