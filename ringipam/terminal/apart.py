"""Says which containers do not reach each other on purpose, for `setup` and `routes --check`."""

from collections.abc import Iterator
from contextlib import suppress

from ringipam import Client
from ringipam.kernel.filter.nftables import own_tables
from ringipam.kernel.programs import output_of
from ringipam.model.apart import tenants_in_plan
from ringipam.model.names import names_text


def kept_apart(daemon: Client) -> list[str]:
    """Return a line for each cause, with the setting that ends it."""
    return [*_of_the_plan(daemon), *_of_guests()]


def _of_guests() -> Iterator[str]:
    """The table of the guests says what is closed. Only root can read it."""
    listed = ""
    with suppress(OSError):
        tables = (name for name in own_tables() if name.endswith("-guests"))
        listed = "".join(output_of("nft", "list", "table", "inet", name) for name in tables)
    if "chain from_guests" in listed:
        yield 'guests reach no service of a host, and only containers and hosts reach them: `reach="hosts"` opens that'
    if "chain no_router" in listed:
        yield (
            "the first guest or pod has switched forwarding on, so this host routes for no other machine: to make it a"
            " router, switch forwarding on in /etc/sysctl.d, and reboot"
        )


def _of_the_plan(daemon: Client) -> list[str]:
    if not hasattr(daemon, "networks"):  # a feature adds that method
        return []
    lines = []
    here = daemon.status()["peer"]["name"]
    docker = [network for network in daemon.networks().get("docker", ()) if network["name"]]
    own = {network["name"] for network in docker if network["host"] == here}
    others = {(network["name"], network["host"]) for network in docker if network["host"] != here}
    if closed := sorted(f"{name} on {host}" for name, host in others if own != {name}):
        lines.append(
            f"Docker networks of different names are apart, so only containers in a network of the same name reach"
            f" {names_text(closed)}: `apart = false` in [docker.networks] of the address plan opens them all"
        )
    if tenants := tenants_in_plan(daemon.plan()["plan"]):
        lines.append(
            f"the containers of the tenants {names_text(list(tenants.subnets))} are apart: `apart = false` in"
            " [all.tenants] of the address plan opens them all"
        )
    return lines
