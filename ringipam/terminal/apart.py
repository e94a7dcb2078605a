"""Says which containers do not reach each other on purpose, for `setup` and `routes --check`."""

from __future__ import annotations

from ringipam import Client
from ringipam.model.apart import tenants_in_plan
from ringipam.model.names import names_text


def kept_apart(daemon: Client) -> list[str]:
    """Return a line for each cause, with the setting that ends it."""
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
