"""Formats the result of an ADD in each version of SPEC, with its routes and DNS, and reads it again for CHECK."""

import errno
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from msgspec.json import encode

from ringipam.errors import RequestError
from ringipam.host import Resolver
from ringipam.model.address import address_text, parse_address, parse_interface
from ringipam.model.lease import Lease
from ringipam.node.store.files import read_file
from ringipam.runtimes.cni.call import VERSIONS, NetworkConfig, Section, brief
from ringipam.runtimes.cni.errors import BAD_CONFIG, IO_FAILURE, CniError, about
from ringipam.runtimes.cni.ranges import ONE_OF_A_FAMILY, AddressRange, RangeSet

WITH_FAMILY = ("0.3.0", "0.3.1", "0.4.0")
"""Versions in which each address names its family."""
RESOLV_CONF_SIZE_MAX = 64 * 1024

Issued = list[tuple[Lease, AddressRange]]
"""The leases of an ADD, each with the range that it comes from."""


def result(network: NetworkConfig, issued: Issued, routes: Sequence[dict[str, object]], dns: object) -> bytes:
    """Return the result of an ADD in the abbreviated form of IPAM plugins, without interfaces (SPEC, section 5).

    A route through the gateway is left out if the container has no address of its family.
    """
    found: dict[str, object] = {"cniVersion": network.version}
    families = {source.subnet.family for _, source in issued}
    routes = [route for route in routes if "gw" in route or _family(route) in families]
    ips = []
    for lease, source in issued:
        family = source.subnet.family
        interface = f"{lease.address}/{source.subnet.prefix_len}"
        gateway = source.gateway is not None and address_text(source.gateway)
        ips.append(_present(version=network.version in WITH_FAMILY and str(family), address=interface, gateway=gateway))
        if network.version in ONE_OF_A_FAMILY:
            mine = [route for route in routes if _family(route) == family]
            found[f"ip{family}"] = _present(ip=interface, gateway=gateway, routes=mine)
    if network.version not in ONE_OF_A_FAMILY:
        found |= _present(ips=ips, routes=routes)
    return encode({**found, "dns": dns}) + b"\n"


def _present(**members: object) -> dict[str, object]:
    """Return an object without the members that are empty or false."""
    return {name: value for name, value in members.items() if value}


def _family(route: Mapping[str, object]) -> int:
    return 6 if ":" in str(route["dst"]) else 4


def versions(asked: str) -> bytes:
    return encode({"cniVersion": asked, "supportedVersions": VERSIONS}) + b"\n"


def own_dns(resolver: Resolver, sets: Sequence[RangeSet]) -> dict[str, object]:
    """Name this host's server, if the container has an address of its family.

    There is no second server, as musl asks all at once and believes the fastest.
    """
    can_reach = any(ranges[0].subnet.family == (6 if ":" in resolver.address else 4) for ranges in sets)
    return {"nameservers": [resolver.address], "search": [resolver.domain]} if can_reach else {}


def read_dns(path: str) -> dict[str, object]:
    """Read `dns` from a file like resolv.conf(5). Blocks.

    A nameserver that is not an address is left out, as Podman would refuse the whole result. Raises CniError 5 if the
    file cannot be read, and 7 if `path` is not a file.
    """
    try:
        content = read_file(path, RESOLV_CONF_SIZE_MAX).decode(errors="replace")
    except OSError as error:
        number = BAD_CONFIG if error.errno == errno.EINVAL else IO_FAILURE
        raise CniError(number, f"cannot read ipam.resolvConf {path}: {error.strerror}") from None
    except ValueError:  # a zero byte, or an incomplete character
        raise RequestError(f"ipam.resolvConf is not a path: {brief(path)}") from None
    dns: dict[str, Any] = {"nameservers": [], "domain": "", "search": [], "options": []}
    for line in content.splitlines():
        key, *values = line.split() or [""]
        if key == "nameserver" and values:
            with suppress(RequestError):
                parse_address(values[0])
                dns["nameservers"].append(values[0])
        elif key == "domain":
            dns[key] = "".join(values[:1])
        elif key in ("search", "options"):
            dns[key] += values
    return _present(**dns)


def read_prev_result(network: NetworkConfig) -> list[int]:
    """Return the addresses of prevResult, which CHECK needs (SPEC, section 4, "CHECK")."""
    if network.data.get("prevResult") is None:
        raise RequestError("CHECK needs prevResult in the network configuration")
    found = []
    for item, path in network.section("prevResult").items("ips", "addresses"):
        address = Section(item, path).text("address")
        with about(path):
            found.append(parse_interface(address)[0])
    return found
