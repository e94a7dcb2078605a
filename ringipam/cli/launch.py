"""The command `launch`, which runs the daemon. Its options are the fields of `Config`."""

__lazy_modules__ = ["ringipam"]

import argparse
import gc
import sys
from argparse import Namespace
from collections.abc import Iterator, Sequence
from dataclasses import fields
from operator import methodcaller
from pathlib import Path
from typing import Any

from ringipam import daemon
from ringipam.errors import RequestError
from ringipam.model.config import DNS_ADDRESS, Config
from ringipam.model.config_file import load_config
from ringipam.model.locations import SYSTEM_SOCKET
from ringipam.terminal import progress
from ringipam.terminal.arguments import (
    Argument,
    Commands,
    add_command,
    argument,
    flag,
    section,
)
from ringipam.terminal.output import (
    warn,
)


def add_commands(commands: Commands) -> None:
    about = "run the daemon of this host, in the foreground"
    # With SUPPRESS, options that are not given have no default that would override the configuration file.
    settings = {"argument_default": argparse.SUPPRESS, "usage": "%(prog)s [--iprange CIDR] [OPTION ...] [PEER ...]"}
    # The usual `--help` would stand before both sections, so it is one of the other options.
    sections = section("Form or join a ring", *_ring_arguments()), section("Other options", *_other_options())
    add_command(commands, "launch", about, _launch, *sections, add_help=False, **settings)


def _ring_arguments() -> Iterator[Argument]:
    shared = "addresses that all hosts share; can be repeated. A host that joins a ring needs none"
    yield argument("--iprange", "CIDR", shared, action="append")
    yield argument("peers", "PEER", "another host, HOST or HOST:PORT", nargs="*")
    for name, metavar, text in (
        ("--password-file", "FILE", "a secret that all hosts share; passwords on further lines are accepted too"),
        (
            "--init",
            "MODE",
            "who forms the ring: consensus=N (most of N hosts), seed=NAME,NAME,… (these hosts), observer (other hosts)"
            " or alone (default: this host and its PEERs)",
        ),
        ("--name", "NAME", "this host's name among the others (default: the host name)"),
        ("--listen", "HOST:PORT", "for other hosts (default: port 6783; without credentials only on 127.0.0.1)"),
        ("--advertise", "HOST:PORT", "where others reach this host (default: --listen, or the address they see)"),
    ):
        yield argument(name, metavar, text)


def _other_options() -> Iterator[Argument]:
    yield methodcaller("add_argument", "-h", "--help", action="help", help="show this help message and exit")
    for name, metavar, text in (
        (
            "--subnet",
            "CIDR",
            "for requests that name no subnet; may exceed a range (default: the IPv4 ranges, else IPv6)",
        ),
        (
            "--data-dir",
            "DIR",
            "for the ring and the leases (default: /var/lib/ringipam for root, else in XDG_STATE_HOME)",
        ),
        (
            "--socket",
            "PATH",
            f"the API's unix socket (default: RINGIPAM_SOCKET, else {SYSTEM_SOCKET}, or in XDG_RUNTIME_DIR)",
        ),
        ("--socket-mode", "MODE", "who may open it, in octal (default: 0600, or 0660 with --socket-group)"),
        ("--socket-group", "GROUP", "the group that may open it"),
        (
            "--http",
            "HOST:PORT",
            "serve the API over TCP too; without tokens, every user of this host may use it",
        ),
        ("--http-token-file", "FILE", "clients over TCP must send a token from this file; mode 0600"),
        ("--http-read-token-file", "FILE", "or a token from this file, which can only read: for the page and metrics"),
        ("--http-cert", "FILE", "certificate of the API over TCP, which then speaks TLS"),
        ("--http-key", "FILE", "its private key"),
        ("--http-ca", "FILE", "clients over TCP must have a certificate of this authority"),
        (
            "--docker-plugin",
            "PATH|none",
            "the socket of Docker's IPAM driver (default: the usual place, on hosts with Docker)",
        ),
        ("--docker-api", "PATH|none", "Docker's socket, to release unused addresses (default: /var/run/docker.sock)"),
        ("--ca", "FILE", "certificate of your own authority, with --cert and --key"),
        ("--cert", "FILE", "this host's certificate"),
        ("--key", "FILE", "its private key"),
        (
            "--routes",
            "MODE",
            "to remote containers: direct, export for a routing daemon, or off (default: direct if allowed)",
        ),
        ("--dhcp", "own|DIR", "run a DHCP server for machines, or use DIR, the dhcp-hostsdir of a dnsmasq"),
        ("--dns-domain", "DOMAIN", "with --dns: the domain of the containers' names (default: ringipam.internal)"),
        (
            "--dns-listen",
            "ADDRESS[:PORT]",
            f"with --dns: where it is served (default: {DNS_ADDRESS}:53, which is put on lo)",
        ),
        (
            "--log-format",
            "FORMAT",
            "of the log on standard error: text, or json with one object per line (default: text)",
        ),
        (
            "--cni-dir",
            "DIR",
            "where the CNI program stores releases while the daemon is down (default: cni in --data-dir)",
        ),
        ("--kubernetes-account", "DIR", "token and ca.crt for the other --kubernetes options (default: the pod's)"),
        ("--config", "FILE", "a TOML file with these options; the command line takes precedence"),
    ):
        yield argument(name, metavar, text)
    upstream = "with --dns: a name server for all other names; can be repeated (default: those that containers had)"
    yield argument("--dns-upstream", "ADDRESS[:PORT]", upstream, action="append")
    never = "no host allocates these until `range use`, but they can be claimed; give it after the PEERs"
    yield argument("--exclude", "ADDRESS|CIDR", never, nargs="+", action="extend")
    tag = "a tag of this host, as pools can be for certain tags; can be repeated"
    yield argument("--tag", "TAG", tag, dest="tags", action="append")
    yield argument(
        "--watch",
        "PATH",
        "API socket of a container engine, to release the addresses of containers that are gone; can be repeated,"
        " or none (default for root: the sockets of Docker and Podman)",
        action="append",
    )
    yield argument(
        "--on-restart",
        about="after a start, nothing is issued until every other host has confirmed the data here; trust waits at"
        " most 2 s, and 20 s after a reboot, verify as long as it takes (default: trust)",
        choices=("trust", "verify"),
    )
    copies = "other hosts that have a copy of the leases here; with 0, users and machines get no addresses (2)"
    yield argument("--copies", "N", copies, type=int)
    yield argument(
        "--reap-after",
        "S",
        "after a reboot, how long runtimes have to start containers again with their addresses (300)",
        dest="reap_after_s",
        type=float,
    )
    yield flag("--http-shared-tokens", "clients over TCP must send a token; accept those of `ringipam token add` too")
    yield flag("--audit", "record the requests that could change something (default: only with --http-shared-tokens)")
    yield flag(
        "--tunnels", "send containers' packets to other hosts only through encrypted tunnels; a new ring gets them"
    )
    yield flag("--dns", "serve the names of the containers of all hosts by DNS")
    yield flag("--kubernetes-peers", "dial the Nodes that Kubernetes lists; needs --init seed=… or observer")
    yield flag("--kubernetes-remove-deleted", "remove the peers of deleted Nodes: your word that such machines are off")
    yield flag("--voter", "take no virtual addresses, only vote where they are up")
    yield flag("--insecure", "let anybody on the network be a peer")


def given_settings(options: Namespace) -> tuple[Path | None, dict[str, Any]]:
    """Return the configuration file, and the settings of the command line that take precedence."""
    settings = dict(vars(options))
    del settings["run"], settings["wrong_usage"]
    path = settings.pop("config", None)
    file = None if path is None else Path(path)
    if not settings.get("peers"):
        settings.pop("peers", None)  # use those in the configuration file
    return file, settings


def _launch(options: Namespace) -> int:
    progress.hide()
    file, settings = given_settings(options)

    def load() -> Config:
        return load_config(file, settings)

    try:
        config = load()
    except RequestError as error:
        warn(" ".join(error.message.split()))
        return 2
    for slip in likely_slips(config, sys.argv):
        warn(slip)
    gc.disable()  # Until the daemon is ready, as nearly all objects created at the start are kept.
    try:
        return daemon.run(config, load, file)
    finally:
        gc.enable()


def likely_slips(config: Config, words: Sequence[str]) -> Iterator[str]:
    """Yield warnings of settings that are valid, but probably not meant."""
    last = max((at for at, word in enumerate(words) if word.startswith("-")), default=0)
    if words[last] == "--exclude" and len(words) > last + 2 and "/" not in words[-1] and not config.peers:
        yield f"{words[-1]} is excluded, and is no PEER: name other hosts before --exclude, or each forms its own ring"
    if not config.dns and any(word.startswith("--dns-") for word in words):
        yield "--dns-domain, --dns-listen and --dns-upstream do nothing without --dns"
    for name in sorted(config.commands.keys() & {field.name for field in fields(config)}):
        yield f"{name} stands below [commands], so it is a command and no setting: move it above that line"
