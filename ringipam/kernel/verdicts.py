"""Follows a packet through a table of nftables that we cannot change, to see whether the operator has opened it."""

import re
from collections.abc import Mapping
from contextlib import suppress

from ringipam.errors import RequestError
from ringipam.model.address import Cidr, parse_cidr

ADDRESSES = re.compile(r"\bip6? ([sd]addr) (\{[^}]*\}|\S+)")
NO_CONDITION = re.compile(r'\bcounter( packets \d+ bytes \d+)?|\bcomment ".*"|# handle \d+')


def accepts(chains: Mapping[str, str], chain: str, source: Cidr, target: Cidr | None) -> bool | None:
    """Return whether a rule accepts the packets from `source` to `target` on all interfaces, or None if none decides.

    `chains` has the text of each chain. The target None is the outside. Rules that test anything else are passed over.
    """
    packet = {"saddr": source, "daddr": target}
    for rule in chains.get(chain, "").splitlines():
        if all(_covers(listed, packet[field]) for field, listed in ADDRESSES.findall(rule)):
            verb, *rest = NO_CONDITION.sub("", ADDRESSES.sub("", rule)).split() or [""]
            if verb in ("accept", "drop", "reject"):
                return verb == "accept"
            found = accepts(chains, rest[0], source, target) if verb in ("jump", "goto") else None
            if found is not None or verb in ("goto", "return"):
                return found
    return None


def _covers(listed: str, within: Cidr | None) -> bool:
    for text in re.findall(r"[\da-f.:]+/\d+", listed):
        with suppress(RequestError):
            if within is not None and parse_cidr(text).range.covers(within.range):
                return True
    return False
