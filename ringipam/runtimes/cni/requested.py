"""Reads requested addresses (CNI_ARGS, `args.cni.ips`, `runtimeConfig.ips`), and the attachments for GC."""

from collections.abc import Mapping, Sequence
from functools import lru_cache

from ringipam.errors import RequestError
from ringipam.model.address import address_text, parse_listed
from ringipam.model.attachment import HOST_NAME, NAMESPACE, POD
from ringipam.runtimes.cni.call import CONFIGS_CACHED, NetworkConfig, Section, brief, wrong
from ringipam.runtimes.cni.errors import BAD_CONFIG, BAD_ENVIRONMENT, CniError, about
from ringipam.runtimes.cni.ranges import SETS_MAX, RangeSet, gateways_of, range_with

POD_LABELS = {"K8S_POD_NAME": POD, "K8S_POD_NAMESPACE": NAMESPACE, "NERDCTL_CNI_DHCP_HOSTNAME": HOST_NAME}
KNOWN = {"IP", "IgnoreUnknown", *POD_LABELS}
TRUE, FALSE = ("1", "true"), ("0", "false")
LISTS = ("cni.dev/valid-attachments", "cni.dev/attachments")
"""The key of SPEC, and the one that earlier versions of libcni wrote."""


def split_args(args: str) -> dict[str, str]:
    """Parse CNI_ARGS (`KEY=VALUE;KEY=VALUE`) like libcni. Raises CniError 4."""
    if not args:
        return {}
    found: dict[str, str] = {}
    for pair in args.split(";"):
        key, equals, value = pair.partition("=")
        if not equals or "=" in value:
            raise CniError(BAD_ENVIRONMENT, f"CNI_ARGS is KEY=VALUE;KEY=VALUE, unlike {brief(pair)}")
        found[key] = value
    return found


def read_args(args: str) -> dict[str, str]:
    """Like `split_args`, but also refuse unknown keys unless IgnoreUnknown is set."""
    found = split_args(args)
    ignore = found.get("IgnoreUnknown", "false").lower()
    if ignore not in TRUE + FALSE:
        raise CniError(BAD_ENVIRONMENT, f"IgnoreUnknown of CNI_ARGS is 1 or 0, true or false, not {brief(ignore)}")
    unknown = sorted(found.keys() - KNOWN)
    if unknown and ignore in FALSE:
        raise CniError(
            BAD_ENVIRONMENT, f"CNI_ARGS has the unknown key {brief(unknown[0])}: remove it, or add IgnoreUnknown=1"
        )
    return found


def read_requested(network: NetworkConfig, args: Mapping[str, str], sets: Sequence[RangeSet]) -> list[int | None]:
    """Return the requested address of each set, or None. An address must be in a set, and must not be a gateway.

    If `args` of the configuration names addresses, IP of CNI_ARGS is ignored (CONVENTIONS, "CNI_ARGS": "the plugin
    should ignore the CNI_ARGS if args carries the equivalent").
    """
    named, of_runtime = _configured(network)
    wanted = named + of_runtime
    if not named and args.get("IP"):
        wanted += [_parse(item.strip(), "IP of CNI_ARGS", BAD_ENVIRONMENT) for item in args["IP"].split(",")]
    if not wanted:
        return [None] * len(sets)
    left = list(dict.fromkeys(wanted))
    chosen = []
    for ranges in sets:
        found = next((address for address in left if range_with(ranges, address)), None)
        if found is not None:
            left.remove(found)
            if found in gateways_of(sets):
                raise RequestError(f"the requested {address_text(found)} is the gateway")
        chosen.append(found)
    if left:
        texts = ", ".join(map(address_text, left))
        raise RequestError(f"requested, but in no free set of ranges of this network: {texts}")
    return chosen


@lru_cache(maxsize=CONFIGS_CACHED)
def _configured(network: NetworkConfig) -> tuple[list[int], list[int]]:
    return _addresses(network.section("args").section("cni")), _addresses(network.section("runtimeConfig"))


def _addresses(section: Section) -> list[int]:
    items = section.items("ips", "addresses")
    if len(items) > SETS_MAX:
        raise RequestError(f"{section.path}.ips names more than {SETS_MAX} addresses")
    return [_parse(item, f"{section.path}.ips", BAD_CONFIG) for item, _ in items]


def _parse(text: object, where: str, number: int) -> int:
    if not isinstance(text, str):
        raise wrong(where, "a list of strings", text)
    with about(where, number):
        return parse_listed(text)


def valid_attachments(network: NetworkConfig) -> set[tuple[str, str]] | None:
    """Return the containers and interfaces that a runtime still knows (SPEC, section 4, "GC").

    Returns None if nothing may be released: if the list is missing, and with `disableGC`, as several runtimes then
    share the network.
    """
    if network.get("disableGC", bool, "true or false"):
        return None
    found = set()
    for key in LISTS:
        for item, _ in network.items(key, "attachments"):
            match item:
                case {"containerID": str(container), "ifname": str(interface)} if container and interface:
                    found.add((container, interface))
                case _:
                    raise wrong(key, "a list of objects with containerID and ifname", item)
    return found if any(key in network.data for key in LISTS) else None  # null stands for an empty list
