"""Runs a command against a real daemon."""

import subprocess

from process import PROGRAM, Daemon


def cli(daemon: Daemon, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [*PROGRAM, *arguments, "--socket", str(daemon.socket)]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
