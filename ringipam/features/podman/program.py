"""Runs the program `podman`."""

import os
import subprocess

import msgspec

from ringipam.errors import RequestError
from ringipam.features.podman.networks import Network
from ringipam.terminal.programs import find_program


def is_installed() -> bool:
    return find_program("podman") is not None


def networks() -> list[Network]:
    """Raises RequestError. An answer that is not understood is an error, as a block would count as unused."""
    try:
        return msgspec.json.decode(podman("network", "ls", "--format", "json"), type=list[Network])
    except msgspec.DecodeError as error:
        raise RequestError(f"cannot read what `podman network ls` prints: {error}") from None


def podman(*arguments: str) -> str:
    """Run the Podman of this host, and return its output. Raises RequestError.

    It has no time limit: a Podman that was given up on could still make its network after the block was released.
    """
    local = {
        name: value for name, value in os.environ.items() if name not in ("CONTAINER_HOST", "CONTAINER_CONNECTION")
    }
    command = [find_program("podman") or "podman", *arguments]
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, env=local, check=False)
    except OSError as error:
        raise RequestError(f"cannot run podman: {error.strerror}") from None
    if done.returncode:
        reason = done.stderr.decode(errors="replace").strip().rpartition("\n")[2].removeprefix("Error: ")
        raise RequestError(f"`podman {' '.join(arguments[:2])}` failed: {reason}")
    return done.stdout.decode(errors="replace")
