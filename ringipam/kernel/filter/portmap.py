"""The rules by which CNI's plugin `portmap` leads ports to addresses. They stay if a pod ends without a DEL.

In iptables, `CNI-HOSTPORT-DNAT` calls one chain for each pod. Newer plugins can use a table of nftables instead. The
functions block, and raise OSError. They read only the chains of `portmap`, as kube-proxy can have very many.
"""

import errno
import re
import shutil
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from ringipam.kernel.filter.iptables import PROGRAMS, WAIT
from ringipam.kernel.filter.nftables import CHAIN_NAME, GET_CHAIN, NAME, NETLINK_NETFILTER
from ringipam.kernel.filter.read import CHAIN
from ringipam.kernel.filter.text import PROTOCOLS
from ringipam.kernel.netlink import Netlink, attribute, ignoring
from ringipam.kernel.programs import how_it_ended, output_of, run
from ringipam.model.address import parse_address

CALLER = "CNI-HOSTPORT-DNAT"
NO_CHAIN = 1
"""The status with which iptables ends."""
TABLE = "cni_hostport"
HEADS = {4: bytes((2, 0, 0, 0)), 6: bytes((10, 0, 0, 0))}
LEGACY_TABLES = {4: Path("/proc/thread-self/net/ip_tables_names"), 6: Path("/proc/thread-self/net/ip6_tables_names")}
TARGET = r"(?:\[(?P<six>[\da-f:]+)\]|(?P<four>[\d.]+)):\d"
IN_IPTABLES = re.compile(rf"--to-destination {TARGET}")
IN_NFTABLES = re.compile(rf"\bdnat (?:ip6? )?to {TARGET}.*# handle (?P<handle>\d+)$", re.MULTILINE)


class Mapping(NamedTuple):
    address: int
    command: tuple[str, ...]
    script: str
    """The input with which the command removes the mapping."""


def mapped_addresses(families: Collection[int]) -> set[int]:
    return {mapping.address for mapping in _mappings(families)}


def unmap(families: Collection[int], addresses: Collection[int]) -> set[int]:
    """Remove the rules that lead to these addresses. Returns the addresses to which the other rules lead."""
    mappings = _mappings(families)
    for mapping in mappings:
        if mapping.address in addresses:
            output_of(*mapping.command, text=mapping.script)
    return {mapping.address for mapping in mappings}.difference(addresses)


def _mappings(families: Collection[int]) -> list[Mapping]:
    return [mapping for family in families for find in (_in_iptables, _in_nftables) for mapping in find(family)]


def _in_iptables(family: int) -> Iterator[Mapping]:
    program = PROGRAMS[family]
    if not (_has_chain(family, "nat", CALLER) or _has_legacy_nat(family)) or shutil.which(program) is None:
        return
    calls = re.findall(rf"^-A ({CALLER} .*-j (CNI-DN-\w+))$", _rules_of(program, CALLER), re.MULTILINE)
    for chain in dict.fromkeys(called for _, called in calls):
        if found := IN_IPTABLES.search(_rules_of(program, chain)):
            deletions = [f"-D {call}" for call, called in calls if called == chain]
            script = "\n".join(("*nat", *deletions, f"-F {chain}", f"-X {chain}", "COMMIT\n"))
            yield Mapping(_target(found), (f"{program}-restore", WAIT, "--noflush"), script)


def _rules_of(program: str, chain: str) -> str:
    """Return "" if the chain is missing. A DEL can remove that of a pod at any time."""
    ended = run((program, WAIT, "-t", "nat", "-S", chain))
    if ended.status not in (0, NO_CHAIN):
        raise OSError(f"{program}: {' '.join(ended.errors.split()) or how_it_ended(ended.status)}")
    return ended.output


def _in_nftables(family: int) -> Iterator[Mapping]:
    if not _has_chain(family, TABLE, "hostports") or shutil.which("nft") is None:
        return
    ip = PROTOCOLS[family]
    for chain, rules in CHAIN.findall(output_of("nft", "--handle", "list", "table", ip, TABLE)):
        for found in IN_NFTABLES.finditer(rules):
            script = f"delete rule {ip} {TABLE} {chain} handle {found['handle']}\n"
            yield Mapping(_target(found), ("nft", "--file", "-"), script)


def _target(found: re.Match[str]) -> int:
    return parse_address(found["four"] or found["six"])


def _has_chain(family: int, table: str, chain: str) -> bool:
    """Ask nftables, which also has the chains of iptables-nft."""
    names = attribute(NAME, f"{table}\0".encode()) + attribute(CHAIN_NAME, f"{chain}\0".encode())
    with ignoring(errno.ENOENT, errno.EINVAL, errno.EPROTONOSUPPORT), Netlink(NETLINK_NETFILTER) as netlink:
        return bool(netlink.ask(GET_CHAIN, HEADS[family] + names))
    return False


def _has_legacy_nat(family: int) -> bool:
    with suppress(FileNotFoundError, PermissionError):
        return "nat" in LEGACY_TABLES[family].read_text().split()
    return False
