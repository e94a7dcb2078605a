"""Hosts in network namespaces whose guests a test connects, and programs that run there."""

import json
import os
import socket
import subprocess
import sys
import textwrap
from contextlib import suppress
from pathlib import Path

from lab import Host, entering, run

from ringipam import Client
from ringipam.kernel.namespaces import add_namespace, inside

RANGES = ("10.32.0.0/16", "fd00:32::/64")
PLUGINS = Path("/usr/lib/cni")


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


class Pods:
    """Connects namespaces to the network of `cni install`, as a runtime does. Each pod asks for `address`."""

    def __init__(self, host, address, *options):
        self._host = host
        self._address = address
        self._plugins = host.directory / "bin"
        networks = host.directory / "net.d"
        places = "--bin-dir", self._plugins, "--conf-dir", networks, "--socket", host.socket
        self._plugins.mkdir()
        for plugin in PLUGINS.iterdir():
            (self._plugins / plugin.name).symlink_to(plugin)
        install = sys.executable, "-m", "ringipam", "cni", "install", *map(str, places), *options
        run(*host.inside, *install, "--cni-dir", str(host.data / "cni"))
        network = json.loads(next(networks.iterdir()).read_text())
        self._head = {"name": network["name"], "cniVersion": network["cniVersion"]}
        self._main = network["plugins"][0]

    def call(self, command, namespace, plugin=None):
        config = (plugin or self._main) | self._head
        variables = {"COMMAND": command, "CONTAINERID": namespace, "NETNS": f"/run/netns/{namespace}"}
        variables |= {"IFNAME": "eth0", "PATH": self._plugins, "ARGS": f"IgnoreUnknown=1;IP={self._address}"}
        settings = [f"CNI_{name}={value}" for name, value in variables.items()]
        program = str(self._plugins / config["type"])
        return run(*self._host.inside, "env", *settings, program, input_text=json.dumps(config))

    def add(self, *published):
        """Return the pod's namespace. `portmap` leads the `published` ports of UDP to its port 5000."""
        namespace = self._host.new_namespace()
        result = json.loads(self.call("ADD", namespace))
        assert self._address in shell(namespace, "ip address")
        if published:
            ports = [{"hostPort": port, "containerPort": 5000, "protocol": "udp"} for port in published]
            portmap = {"type": "portmap", "runtimeConfig": {"portMappings": ports}, "prevResult": result}
            self.call("ADD", namespace, portmap)
        return namespace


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
