"""Runs a command against a real daemon."""

import subprocess

import warm
from process import PROGRAM, Daemon


def cli(daemon: Daemon, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [*PROGRAM, *arguments, "--socket", str(daemon.socket)]
    return warm.run(command, timeout=60)
