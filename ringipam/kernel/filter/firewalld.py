"""The commands with which an operator lets the cluster's containers through firewalld."""

from collections.abc import Collection, Sequence

from ringipam.model.address import Cidr

POLICY, ZONE = "ringipam", "ringipam-ranges"
"""A policy and a zone cannot have the same name."""
LAST = 32000
"""The priority of our zone. It gets only those packets that would go to the default zone."""


def advice(ranges: Sequence[Cidr], chains: Collection[str]) -> str:
    """Say how to forward packets from `ranges`. `chains` are the names in firewalld's table of nftables.

    A policy does that. The zone `trusted` would also open the host's own ports to all containers.
    """
    steps = [] if f"filter_FWD_policy_{POLICY}" in chains else [f"--permanent --new-policy={POLICY}"]
    rules = (f"--add-rich-rule='rule family=ipv{cidr.family} source address={cidr} accept'" for cidr in ranges)
    options = "--add-ingress-zone=ANY", "--add-egress-zone=ANY", " ".join(rules)
    steps += [f"--permanent --policy={POLICY} {option}" for option in options]
    if "filter_FORWARD_POLICIES" not in chains:  # firewalld 1
        return f"run `{_script(steps)}`, then restart the containers, as the reload removes their rules of iptables"
    # Since firewalld 2, ANY stands only for the zones to which an interface or a source is bound.
    zone, copies = f"--permanent --zone={ZONE}", []
    if f"filter_FWD_{ZONE}" not in chains:
        steps += [f"--permanent --new-zone={ZONE}", f"{zone} --set-ingress-priority={LAST}"]
        # What the default zone has opened on this host stays open for the ranges.
        copies = [
            f"for one in $(firewall-cmd --list-{kind}s); do firewall-cmd {zone} --add-{kind}=$one; done"
            for kind in ("service", "port")
        ]
    steps += [f"{zone} {' '.join(f'--add-source={cidr}' for cidr in ranges)}"]
    return f"run `{_script(steps, *copies)}`"


def _script(steps: Sequence[str], *more: str) -> str:
    return "; ".join((*(f"firewall-cmd {step}" for step in steps), *more, "firewall-cmd --reload"))
