"""Hosts in network namespaces whose guests a test connects, and programs that run there."""

import os
import socket
import subprocess
import sys
import textwrap
from contextlib import suppress

from lab import Host, entering, run

from ringipam import Client
from ringipam.kernel.namespaces import add_namespace, inside

RANGES = ("10.32.0.0/16", "fd00:32::/64")


class ClientOnHost:
    """A `Client` whose calls come from the host's network namespace."""

    def __init__(self, host):
        self._host = host

    def __getattr__(self, name):
        def call(*arguments, **named):
            with Client(self._host.socket) as client:
                return inside(self._host.namespace, lambda: getattr(client, name)(*arguments, **named))

        return call


class GuestHost(Host):
    rights = ()
    """A command that starts the host's programs with other rights."""

    @property
    def client(self):
        return ClientOnHost(self)

    def new_namespace(self):
        name = f"{self.namespace}-g{len(self.containers)}"
        add_namespace(name)
        self.containers.append(name)
        return name

    def start_guest(self, holder, reach="outside", **request):
        """Return the lease and the namespace of a new guest."""
        lease = self.client.allocate(holder, **request)
        namespace = self.new_namespace()
        self.client.connect_guest(lease, netns=namespace, reach=reach)
        return lease, namespace

    def links(self):
        return [name for name in interfaces(self.namespace) if name.startswith("vethr")]

    def sh(self, script):
        return shell(self.namespace, script)

    def program(self, source, *arguments):
        """Start a program that has `config` for this host. It ends with the test at the latest."""
        head = f"""
            import asyncio, os, signal, subprocess, sys, time
            from dataclasses import replace
            import ringipam
            from ringipam import open_host, open_node
            config = ringipam.Config(
                "10.32.0.0/16", name={self.name!r}, data_dir="data", socket="s", listen={self.endpoint!r},
                password_file={str(self.lab.password)!r},
            )
        """
        text = textwrap.dedent(head) + textwrap.dedent(source)
        python = sys.executable, "-W", "error", "-W", "ignore:This process"
        command = [*self.inside, *self.rights, *python, "-c", text, *arguments]
        with (self.directory / "log").open("a") as log:
            return subprocess.Popen(
                command, cwd=self.directory, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True
            )

    def output_of(self, source, *arguments):
        """Run a program to its end, and return its lines."""
        with self.program(source, *arguments) as process:
            try:
                output, _ = process.communicate(timeout=60)
            finally:
                process.kill()
        assert process.returncode == 0, self.log
        return output.splitlines()


def shell(namespace, script):
    return run(*entering(namespace), "sh", "-ec", script)


def interfaces(namespace):
    return [line.split()[0].partition("@")[0] for line in shell(namespace, "ip -brief link").splitlines()]


def reaches(namespace, address, *options):
    command = [*entering(namespace), "ping", "-c1", "-W1", *options, str(address)]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def udp_in(namespace, address, port=0):
    """Return a socket of that namespace."""
    family = socket.AF_INET6 if ":" in str(address) else socket.AF_INET
    opened = inside(namespace, lambda: socket.socket(family, socket.SOCK_DGRAM))
    opened.settimeout(20)
    opened.bind((str(address), port))
    return opened


def end(pid):
    with suppress(ProcessLookupError):
        os.kill(pid, 9)
