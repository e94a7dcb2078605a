"""Finds what will keep the network of `cni install` from being used, or from working. It changes nothing."""

import json
import os
import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from ringipam.client.daemon import system_daemon
from ringipam.kernel import advertisements
from ringipam.kernel.filter.iptables import PROGRAMS
from ringipam.model.address import Cidr
from ringipam.model.cni_files import CONF_DIR, CONFLIST, SUFFIXES
from ringipam.runtimes.cni.program.conflist import TYPE, Network
from ringipam.runtimes.cni.program.dropping import dropped
from ringipam.runtimes.cni.program.engines import PACKAGED, Engine, engines, has_program
from ringipam.runtimes.cni.program.installation import Installation
from ringipam.runtimes.cni.program.ring import MTU_MIN_IPV6, Ring


def obstacles(planned: Installation, bin_dir: Path, conf_dir: Path, socket: Path, *, in_container: bool) -> list[str]:
    """Return a warning for each obstacle. Without a network, only the plugin is installed.

    In a container, only the two directories and the network namespace are those of the host.
    """
    network, ring = planned.network, planned.ring
    # Other directories than the usual ones may be meant for a runtime that we do not know, such as Nomad.
    known = [] if in_container else [engine for engine in engines(bin_dir) if conf_dir in (CONF_DIR, engine.conf_dir)]
    users = known or [Engine("the runtime", [bin_dir], conf_dir)]
    found = [text for engine in users for text in _of_engine(engine, planned, bin_dir, conf_dir, in_container)]
    if not (ring.answers or in_container):
        absent = f"no daemon answers at {socket}, and no container starts without it: start it, or add --socket"
        found.append(system_daemon(socket) or absent)
    if network is not None:
        subnets = ring.subnets(network.subnets)
        found += _of_addresses(network, ring, subnets)
        if planned.has_tunnels and not network.masquerades:
            found.append(
                "with tunnels, containers without masquerading do not reach the other hosts' own addresses: let them"
                " call the addresses that `ringipam tunnels` shows on those hosts, or leave out --no-masquerade"
            )
        if not in_container and all(engine.name != "k3s" for engine in users):  # k3s brings its own iptables
            found += _of_iptables(network, subnets, [directory for engine in users for directory in engine.bin_dirs])
        found += dict.fromkeys(dropped(subnets, has_routes=ring.has_routes))  # once, even for several subnets
    return found


def _of_engine(
    engine: Engine, planned: Installation, bin_dir: Path, conf_dir: Path, in_container: bool
) -> Iterator[str]:
    network = planned.network
    if not engine.has_cni:
        yield "this Podman uses netavark, which cannot use CNI: make a network for it with `ringipam podman create`"
        return
    if network is not None and not _is_same(engine.conf_dir, conf_dir):
        advice = f"add --conf-dir {shlex.quote(str(engine.conf_dir))}"
        if engine.name == "k3s":
            advice = "it has a pod network of its own, unless the cluster is made with --flannel-backend=none"
        yield f"{engine.name} reads networks from {engine.conf_dir}, not from {conf_dir}: {advice}"
        return
    program = bin_dir / TYPE
    if not any(_is_same(directory, bin_dir) or _is_same(directory / TYPE, program) for directory in engine.bin_dirs):
        first = engine.bin_dirs[0]
        yield f"{engine.name} looks for plugins in {first}, not in {bin_dir}: add --bin-dir {shlex.quote(str(first))}"
    if network is not None:
        yield from _of_plugins(engine, network, bin_dir, [file.path for file in planned.plugins], in_container)
        yield from _of_other_networks(engine, network)


def _is_same(path: Path, other: Path) -> bool:
    return os.path.realpath(path) == os.path.realpath(other)


def _of_plugins(
    engine: Engine, network: Network, bin_dir: Path, copied: Sequence[Path], in_container: bool
) -> Iterator[str]:
    exists = os.path.lexists if in_container else os.path.exists  # a link may lead to a directory that is not mounted
    needed = [network.main_plugin, "portmap"]
    if engine.needs_loopback:
        needed.append("loopback")

    def is_there(name: str) -> bool:
        paths = [directory / name for directory in engine.bin_dirs]
        return any(exists(path) or path in copied for path in paths)

    missing = [name for name in needed if not is_there(name)]
    if not missing:
        return
    place = bin_dir if bin_dir in engine.bin_dirs else engine.bin_dirs[0]
    advice = "install the package containernetworking-plugins or kubernetes-cni, and run `ringipam cni install` again"
    if not in_container:
        for source in PACKAGED:
            if all(exists(source / name) for name in missing):
                command = shlex.join(["ln", "-s", *(str(source / name) for name in missing), f"{place}/"])
                if not os.path.isdir(place):
                    command = f"mkdir -p {shlex.quote(str(place))} && {command}"
                advice = f"run `{command}`"
    yield f"{engine.name} lacks standard plugins in {place} ({', '.join(missing)}): {advice}"


def _of_other_networks(engine: Engine, network: Network) -> Iterator[str]:
    if engine.network:
        if engine.network != network.name:
            yield (
                f"{engine.name} uses only the network {engine.network}: to use this one instead, set"
                f' cni_default_network = "{network.name}" in its configuration'
            )
        return
    before = []
    with suppress(OSError):
        files = sorted(path for path in engine.conf_dir.iterdir() if path.suffix in SUFFIXES and not path.is_dir())
        before = [path for path in files if path.name < CONFLIST and not _is_multus(path)]
    if 0 < engine.networks_max <= len(before):
        yield (
            f"{engine.name} uses {before[0]} instead of this network, as that file sorts first: if no container needs"
            f" them, move {', '.join(path.name for path in before)} out of the directory"
        )


def _is_multus(path: Path) -> bool:
    """Multus comes first on purpose, and passes pods on to another network."""
    with suppress(OSError, ValueError, LookupError, TypeError, AttributeError):
        config = json.loads(path.read_bytes())
        return bool(config.get("plugins", [config])[0]["type"].startswith("multus"))
    return False


def _of_addresses(network: Network, ring: Ring, subnets: Sequence[Cidr]) -> Iterator[str]:
    for subnet in subnets:
        if ring.ranges and not any(cidr.range.intersect(subnet.range) for cidr in ring.ranges):
            yield (
                f"{subnet} is outside the ranges of the ring ({', '.join(map(str, ring.ranges))}), so no container"
                " gets an address: choose another --subnet, or add a range with `ringipam range add`"
            )
    if network.routed and ring.others and not ring.has_routes:
        yield (
            "the daemon keeps no routes, so containers do not reach other hosts unless another program does: start it"
            " with --routes direct"
        )
    if any(subnet.family == 6 for subnet in subnets):
        if network.mtu < MTU_MIN_IPV6:
            yield f"IPv6 does not work with an MTU of {network.mtu}: add --mtu {MTU_MIN_IPV6}, or use only IPv4"
        yield from advertisements.warnings()


def _of_iptables(network: Network, subnets: Sequence[Cidr], bin_dirs: Sequence[Path]) -> Iterator[str]:
    families = sorted({subnet.family for subnet in subnets} or {4})
    missing = [PROGRAMS[family] for family in families if not has_program(PROGRAMS[family])]
    plugins = [directory / network.main_plugin for directory in bin_dirs]
    if missing and not (has_program("nft") and any(map(_knows_nftables, plugins))):
        yield f"this host lacks {missing[0]}, which masquerading and published ports need: install the package iptables"


def _knows_nftables(plugin: Path) -> bool:
    """Return whether a main plugin can use nftables instead of iptables. Such a plugin has an option for it."""
    with suppress(OSError):
        return b"ipMasqBackend" in plugin.read_bytes()
    return False
