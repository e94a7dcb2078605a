"""Reads requested addresses (CNI_ARGS, `args.cni.ips`, `runtimeConfig.ips`), and the attachments for GC."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from ringipam.address import address_text, parse_address, parse_interface, to_address
from ringipam.errors import RequestError
from ringipam.integrations.cni.call import Network, brief
from ringipam.integrations.cni.errors import BAD_CONFIG, BAD_ENVIRONMENT, CniError
from ringipam.integrations.cni.ranges import SETS_MAX, Pools, member, wrong

POD_LABELS = {"K8S_POD_NAME": "ringipam.pod", "K8S_POD_NAMESPACE": "ringipam.namespace"}
KNOWN = {"IP", "IgnoreUnknown", *POD_LABELS}
TRUE_OR_FALSE = {"1": True, "true": True, "0": False, "false": False}
LISTS = ("cni.dev/valid-attachments", "cni.dev/attachments")
"""The key of SPEC, and the one that earlier versions of libcni wrote."""

Attachment = tuple[str, str | None]
"""A container and an interface."""


def read_args(args: str) -> dict[str, str]:
    """Parse CNI_ARGS (`KEY=VALUE;KEY=VALUE`) like libcni.

    Raises CniError 4, also for unknown keys unless IgnoreUnknown is set.
    """
    found: dict[str, str] = {}
    for pair in args.split(";") if args else ():
        key, equals, value = pair.partition("=")
        if not equals or "=" in value:
            raise CniError(BAD_ENVIRONMENT, f"CNI_ARGS is KEY=VALUE;KEY=VALUE, unlike {brief(pair)}")
        found[key] = value
    ignore = found.get("IgnoreUnknown", "false").lower()
    if ignore not in TRUE_OR_FALSE:
        raise CniError(BAD_ENVIRONMENT, f"IgnoreUnknown of CNI_ARGS is 1 or 0, true or false, not {brief(ignore)}")
    unknown = sorted(found.keys() - KNOWN)
    if unknown and not TRUE_OR_FALSE[ignore]:
        raise CniError(
            BAD_ENVIRONMENT, f"CNI_ARGS has the unknown key {brief(unknown[0])}: remove it, or add IgnoreUnknown=1"
        )
    return found


def read_requested(network: Network, args: Mapping[str, str]) -> tuple[int, ...]:
    """Return the requested addresses in their order, each once. Raises CniError 4 or 7.

    If `args` of the configuration names addresses, IP of CNI_ARGS is ignored (CONVENTIONS, "CNI_ARGS": "the plugin
    should ignore the CNI_ARGS if args carries the equivalent").
    """
    runtime = member(network.data, "runtimeConfig", dict, "an object") or {}
    outer = member(network.data, "args", dict, "an object") or {}
    cni = member(outer, "cni", dict, "an object", "args.") or {}
    named = _addresses(cni, "args.cni.")
    wanted = [*named, *_addresses(runtime, "runtimeConfig.")]
    if not named and args.get("IP"):
        wanted += [_parse(item.strip(), "IP of CNI_ARGS", BAD_ENVIRONMENT) for item in args["IP"].split(",")]
    return tuple(dict.fromkeys(wanted))


def _addresses(data: Mapping[str, object], where: str) -> list[int]:
    items = member(data, "ips", list, "a list of addresses", where) or []
    if len(items) > SETS_MAX:
        raise CniError(BAD_CONFIG, f"{where}ips names more than {SETS_MAX} addresses")
    return [_parse(item, f"{where}ips", BAD_CONFIG) for item in items]


def _parse(text: object, where: str, number: int) -> int:
    if not isinstance(text, str):
        raise wrong(where, "a list of strings", text)
    try:
        return parse_interface(text)[0] if "/" in text else parse_address(text)
    except RequestError as error:
        raise CniError(number, f"{where}: {error.message}") from None


def assign_to_sets(sets: Sequence[Pools], requested: Sequence[int]) -> list[int | None]:
    """Return the requested address of each set, or None. Raises CniError 7 if an address is in no set, or a gateway."""
    left = list(requested)
    chosen: list[int | None] = []
    for pools in sets:
        found = next((one for one in left if any(one in pool.span for pool in pools)), None)
        if found is not None:
            left.remove(found)
            if any(pool.gateway == found for pool in pools):
                raise CniError(BAD_CONFIG, f"the requested {to_address(found)} is the gateway")
        chosen.append(found)
    if left:
        texts = ", ".join(address_text(one) for one in left)
        raise CniError(
            BAD_CONFIG,
            f"requested, but in no free set of ranges of this network: {texts}",
        )
    return chosen


def valid_attachments(network: Network) -> set[Attachment] | None:
    """Return the attachments that a runtime still knows (SPEC, section 4, "GC"). Raises CniError 7.

    Returns None if nothing may be released: if the list is missing, and with `disableGC`, as several runtimes then
    share the network.
    """
    if member(network.data, "disableGC", bool, "true or false"):
        return None
    lists = [(key, member(network.data, key, list, "a list of attachments")) for key in LISTS]
    found: set[Attachment] = set()
    for key, item in [(key, item) for key, items in lists for item in items or ()]:
        container, interface = (
            item.get(name) if isinstance(item, dict) else None for name in ("containerID", "ifname")
        )
        if not (isinstance(container, str) and isinstance(interface, str) and container and interface):
            raise wrong(key, "a list of objects with containerID and ifname", item)
        found.add((container, interface))
    return found if any(key in network.data for key in LISTS) else None  # null stands for an empty list
