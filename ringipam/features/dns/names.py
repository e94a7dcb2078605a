"""Which names a lease has, and what they mean in a domain.

A name such as `web` or `api.shop` is relative to the domain. One with a final dot, such as `shell.weave.local.`, counts
only if it lies inside the domain. The host that publishes a name need not know the domain.
"""

import re
from collections.abc import Iterable

from ringipam.core.state import AddressNames
from ringipam.model.attachment import HOST_NAME, NAMESPACE, POD
from ringipam.model.lease import BLOCK, SETUP, Lease, lasting_class
from ringipam.model.names import is_dns_name

LABEL = "dns"
"""The label of a lease with further names."""


def valid(names: Iterable[str]) -> set[str]:
    """Return in lower case those that DNS can carry."""
    lowered = (name.lower() for name in names if name.isascii())
    return {name for name in lowered if is_dns_name(name.removesuffix("."))}


def labelled(lease: Lease) -> list[str]:
    return re.findall(r"[^\s,]+", lease.labels.get(LABEL, ""))


def names_of(lease: Lease, given: AddressNames) -> set[str]:
    labels = lease.labels
    if lease.class_ == BLOCK:
        return set()
    if POD in labels:  # Podman passes the name of a container like that, without a namespace
        own = f"{labels[POD]}.{labels[NAMESPACE]}" if NAMESPACE in labels else labels[POD]
    elif lasting_class(lease.id):
        own = lease.id.partition(":")[2].partition("@")[0]
    else:
        own = "" if "." in lease.id or lease.id == SETUP else lease.id  # Docker's leases have their address as their id
    names = valid((own, labels.get(HOST_NAME, ""), *labelled(lease)))
    return names if given.at is None else names | valid((given.of(lease),))


def relative(name: str, domain: str) -> str:
    """Return a name without the domain, or "" if it lies outside."""
    bare = name.removesuffix(".")
    if bare.endswith(f".{domain}"):
        name = bare.removesuffix(f".{domain}")
    return name if is_dns_name(f"{name}.{domain}") and name != "localhost" else ""
