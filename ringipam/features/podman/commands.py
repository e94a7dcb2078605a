"""Makes and removes a Podman network together with the leases of its blocks."""

import os
from argparse import Namespace
from collections.abc import Iterable
from contextlib import suppress
from functools import cached_property, partial
from pathlib import Path

from ringipam import Client
from ringipam.client.address import daemon_address
from ringipam.client.tunnels import tunnel_mtu
from ringipam.errors import NotFoundError, RequestError, RingIpamError
from ringipam.features.podman import program, resolver
from ringipam.features.podman.networks import DAEMON_LABEL, DIRECTORY, Network, stored
from ringipam.features.podman.program import podman
from ringipam.features.podman.resolver import Resolver
from ringipam.kernel import advertisements
from ringipam.kernel.addresses import addresses
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import ELSEWHERE, mtu_towards
from ringipam.model.address import Cidr, address_text, block_length, parse_cidr
from ringipam.model.closed import closed_ranges, open_ranges
from ringipam.model.docker import OF_PODMAN
from ringipam.model.lease import BLOCK, RETURNED_BY, Lease, with_helpers
from ringipam.model.networks import Networks
from ringipam.terminal.output import print_answer, warn
from ringipam.terminal.progress import waits_for, waits_for_daemon


def create(options: Namespace) -> None:
    with _Blocks(options, "create") as blocks:
        if not program.is_installed():
            raise RequestError("Podman is not installed")
        if podman("info", "--format", "{{.Host.NetworkBackend}}").strip() != "netavark":
            raise RequestError("this Podman uses CNI: run `ringipam cni install`, which makes the network `ringipam`")
        network = blocks.network()
        is_new = network is None
        if network is None:
            subnets = _make_network(blocks, options)
        else:
            subnets = network.blocks
            blocks.lease_again(network)
            _keep_default_routes(subnets)
            if options.block or options.pool or options.mtu or (options.ipv6 and subnets[-1].family == 4):
                warn(f"{options.name} exists, so it stays as it is: to change it, remove it first")
        blocks.release_unused()  # of an interrupted command with other options
        advice = []
        if blocks.resolver and (made := blocks.network()):
            advice.append(resolver.advice(made, blocks.resolver))
    shown = [str(subnet) for subnet in subnets]
    state = "created the Podman network {} with {}" if is_new else "the Podman network {} exists, with {}"
    warnings = advertisements.warnings() if any(subnet.family == 6 for subnet in subnets) else []
    result = {"network": options.name, "subnets": shown, "changed": is_new, "warnings": warnings}
    print_answer(options, result, state.format(options.name, " and ".join(shown)), *advice)
    if not options.json:
        for text in warnings:
            warn(f"warning: {text}")


def _make_network(blocks: _Blocks, options: Namespace) -> list[Cidr]:
    earlier = blocks.leases()
    try:
        subnets = blocks.lease_new()
        _keep_default_routes(subnets)
        settings = [*(f"--subnet={subnet}" for subnet in subnets), f"--label={DAEMON_LABEL}={blocks.socket}"]
        mtu = options.mtu or blocks.tunnel_mtu() or _mtu_of_the_way_out(subnets)
        if mtu:
            settings.append(f"--opt=mtu={mtu}")
        waits_for("Podman")
        settings += _joining(subnets, blocks.networks) or resolver.options(blocks.resolver)
        podman("network", "create", *settings, options.name)
    except RingIpamError:
        with suppress(RingIpamError):
            if options.name not in [
                network.name for network in _networks()
            ]:  # so Podman never had these blocks from us
                blocks.release(lease for lease in blocks.leases() if lease not in earlier)
        raise
    return subnets


def _keep_default_routes(subnets: list[Cidr]) -> None:
    """Podman switches forwarding on without ringipam, also after a reboot."""
    if any(subnet.family == 6 for subnet in subnets):
        advertisements.keep_default_routes(after_reboot=True)


def _joining(blocks: list[Cidr], networks: Networks) -> list[str]:
    """Return the options for blocks that lie in a network.

    With a route to the whole network, a container in two networks uses the right interface. aardvark-dns would ask for
    names as the host, which finds those of all networks.
    """
    if not (name := networks.of(blocks[0].start)):
        return []
    if "--route" not in podman("network", "create", "--help"):
        return ["--disable-dns"]
    routes = (
        f"--route={subnet},{address_text(block.start + 1)}"
        for subnet in networks.subnets[name]
        for block in blocks
        if subnet.family == block.family and subnet != block
    )
    return ["--disable-dns", *routes]


def _mtu_of_the_way_out(subnets: list[Cidr]) -> int | None:
    """Older releases of netavark take 1,500 whatever the host has."""
    with Netlink() as netlink:
        return min(filter(None, (mtu_towards(netlink, ELSEWHERE[subnet.family]) for subnet in subnets)), default=None)


def remove(options: Namespace) -> None:
    name = options.name
    with _Blocks(options, "remove") as blocks:
        network = blocks.network()
        leases = blocks.leases()
        if network is None and not leases:
            raise NotFoundError(f"there is no Podman network {name}, and no lease of one", already_done=True)
        if network is not None:
            if not program.is_installed():
                raise RequestError(f"Podman is not installed: delete {DIRECTORY / name}.json, and repeat this command")
            waits_for("Podman")
            if users := podman("ps", "--all", "--filter", f"network={name}", "--format", "{{.Names}}").split():
                named = ", ".join(users[:5])
                if len(users) > 5:
                    named += f" and {len(users) - 5} more"
                raise RequestError(f"containers use {name}: first remove {named}, or disconnect them from it")
            podman("network", "rm", name)
        if obstacles := blocks.release_unused():
            raise RequestError(f"{obstacles[0]}, so its lease stays: remove that, and repeat this command")
    released = [str(lease.subnet) for lease in leases]
    steps = []
    if network:
        steps.append(f"removed the Podman network {name}")
    if released:
        steps.append(f"released {' and '.join(released)}")
    print_answer(options, {"network": name, "released": released, "changed": True}, ", and ".join(steps))


class _Blocks:
    """The leases of one network at this host's daemon."""

    def __init__(self, options: Namespace, action: str) -> None:
        if os.geteuid() != 0:  # the networks of other users are not connected to the host
            raise RequestError(f"only root can do this: run `sudo ringipam podman {action} {options.name}`")
        path = daemon_address(options.socket).path
        if path is None:
            raise RequestError("the block must be one of this host: give the unix socket of its daemon with --socket")
        self.socket = Path(os.path.realpath(path))
        self._options = options
        self._name = options.name
        self._holder = OF_PODMAN + options.name
        self._daemon = Client(self.socket)

    def __enter__(self) -> _Blocks:
        return self

    def __exit__(self, *_: object) -> None:
        self._daemon.close()

    def leases(self) -> list[Lease]:
        return [lease for lease in with_helpers(self._daemon.lookup(self._holder)) if lease.class_ == BLOCK]

    @cached_property
    def resolver(self) -> Resolver | None:
        return resolver.resolver_of(self._daemon)

    def tunnel_mtu(self) -> int | None:
        return tunnel_mtu(self._daemon)

    def network(self) -> Network | None:
        """Return Podman's network of this name. Raises RequestError if somebody else has made it."""
        namesake = next((network for network in _networks() if network.name == self._name), None)
        if namesake is None or namesake.is_of(self.socket):
            return namesake
        if self.leases():  # ours was removed with Podman's own command
            raise RequestError(
                f"Podman has another network {self._name} now, while the block of ours is still leased: remove that"
                f" network, and run `ringipam podman remove {self._name}`"
            )
        raise RequestError(f"Podman has a network {self._name} that is not ringipam's: it stays as it is")

    def lease_new(self) -> list[Cidr]:
        options = self._options
        waits_for_daemon(partial(Client, self.socket), self._holder)
        self._daemon.prime(options.timeout)
        shown = self._daemon.status()["ranges"]
        ranges = open_ranges(shown) or closed_ranges(shown)  # the daemon says why those give nothing
        largest = {cidr.family: cidr for cidr in sorted(ranges, key=lambda cidr: cidr.size)}
        first = self._pool(options.pool) if options.pool else largest[min(largest)]
        first_length = block_length(first) if options.block is None else options.block
        wanted = [(first_length, options.pool)]
        if options.ipv6 and first.family == 4:
            if network := self.networks.of(first.start):
                wanted.append(self._ipv6_of(network))
            elif 6 in largest:
                wanted.append((block_length(largest[6]), ""))
            else:
                raise RequestError("the cluster has no IPv6 range: add one with `ringipam range add`")
        return [self._lease(length, pool=pool) for length, pool in wanted]

    @cached_property
    def networks(self) -> Networks:
        return Networks.in_plan(self._daemon.plan()["plan"])

    def _ipv6_of(self, network: str) -> tuple[int, str]:
        """Return the prefix length and pool of a network's IPv6 block. Any other block would open its containers."""
        for name, pool in self._daemon.plan()["plan"].get("pool", {}).items():
            subnet = parse_cidr(pool["cidr"])
            if subnet.family == 6 and self.networks.of(subnet.start) == network:
                return block_length(subnet), name
        raise RequestError(
            f"the network {network} has no subnet of IPv6: leave out --ipv6, or add a pool of IPv6 to the network's"
            " subnets in the address plan (docs/networks.md)"
        )

    def _pool(self, name: str) -> Cidr:
        pools = self._daemon.plan()["plan"].get("pool", {})
        if name not in pools:
            raise NotFoundError(f"there is no pool {name}: see `ringipam usage`")
        return parse_cidr(pools[name]["cidr"])

    def lease_again(self, network: Network) -> None:
        """Lease those blocks of an existing network that have no lease, as after a loss of the daemon's data."""
        for block in network.unleased(self.leases()):
            try:
                self._lease(block.prefix_len, str(block))
            except RingIpamError as error:
                raise RequestError(
                    f"{block} of {self._name} cannot be leased again ({error.message}): see `ringipam status`, or"
                    f" remove its containers, run `ringipam podman remove {self._name}`, and create it anew"
                ) from None

    def _lease(self, length: int, subnet: str | None = None, pool: str = "") -> Cidr:
        labels = {RETURNED_BY: f"ringipam podman remove {self._name}"}
        lease = self._daemon.allocate(self._holder, subnet, self._options.timeout, labels, pool=pool, block=length)
        return with_helpers([lease])[0].block

    def release_unused(self) -> list[str]:
        """Release the blocks that Podman has given up. Returns why each of the others is still in use."""
        leases = self.leases()
        with Netlink() as netlink:
            networks = _networks()
            own = addresses(netlink)
        obstacles = []
        for lease in leases:
            names = [
                network.name
                for network in networks
                if any(block.range.intersect(lease.span) for block in network.blocks)
            ]
            if names:
                obstacles.append(f"the Podman network {names[0]} uses {lease.subnet}")
            elif any(interface.address in lease.span for interface in own):  # a bridge, whose containers may still run
                obstacles.append(f"an interface of this host has an address in {lease.subnet} (see `ip address`)")
            else:
                self.release([lease])
        return obstacles

    def release(self, leases: Iterable[Lease]) -> None:
        for lease in leases:
            with suppress(NotFoundError):
                self._daemon.release(lease.id, lease=lease.lease)


def _networks() -> list[Network]:
    """A Podman that is installed again would use the networks in its files."""
    return program.networks() if program.is_installed() else stored()
