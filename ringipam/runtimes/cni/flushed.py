"""Names the running containers whose rules for masquerading and published ports were removed.

The standard plugins write these rules once, when a container starts. `nft flush ruleset` removes them, and so does a
restart of the service `nftables`. The daemon cannot write them again: only the runtime knows the published ports.

Not every container has such rules. So the daemon looks after each change of the firewall, and remembers the leases for
which it has seen any. A remembered lease without rules has lost them. It is named until it ends, or has rules again.
The memory is a file, as the rules can also be removed while the daemon is down. An ADD does none of this work.
"""

import re
import shutil
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from ringipam.errors import RingIpamError
from ringipam.kernel.filter import iptables, nftables
from ringipam.kernel.filter.loop import Pace, follow_rules
from ringipam.kernel.programs import output_of
from ringipam.kernel.routes import may_change_routes
from ringipam.kernel.workers import in_worker
from ringipam.model.address import family_of
from ringipam.model.attachment import NETWORK
from ringipam.model.lease import Lease, holder_text
from ringipam.node.store.files import replace_file
from ringipam.node.watches import Watch
from ringipam.runtimes.cni.attachments import Attachments

FILE = "cni-with-rules"
"""In the data directory: the boot id, and then the numbers of the leases that have had rules."""
PACE = Pace(least_s=1.0, most_s=10.0, idle_share=20, pause="before a look", retry_s=10.0)
"""The pause also lets a DEL end, which removes both the rules and the lease."""
NAMED_MAX = 20
IN_IPTABLES = re.compile(r'name: \\"(.*?)\\" id: \\"(.*?)\\"')
"""The network and the container in the comment of a plugin's rule."""
TABLES = re.compile(r"^table (\w+) (cni_plugins_masquerade|cni_hostport)$", re.MULTILINE)
"""Newer plugins can use these tables of nftables. They cut long comments, so the address identifies a container."""
IN_NFTABLES = re.compile(r"\bsaddr ([\da-f.:]+) |\bdnat (?:ip6? )?to (?:\[([\da-f:]+)\]|([\d.]+))")


class FlushedContainers:
    def __init__(self, leases: Attachments, data_dir: Path) -> None:
        self._leases = leases
        self._file = data_dir / FILE
        self._had_rules: set[str] = set()
        """The numbers of leases."""
        self._flushed: list[Lease] = []
        self._news = Watch()

    def warnings(self) -> list[str]:
        names = sorted({holder_text(lease) for lease in self._flushed})
        if not names:
            return []
        named = ", ".join(names[:NAMED_MAX])
        if len(names) > NAMED_MAX:
            named += f" and {len(names) - NAMED_MAX} more"
        return [
            "restart these containers, which have lost their way to the outside and their published ports, as another"
            f" program has removed their firewall rules: {named}"
        ]

    async def run(self) -> None:
        """Look after each change of the firewall, until cancelled."""
        if not may_change_routes():  # then it may not read the firewall either
            return
        self._had_rules = await in_worker(self._read)
        await follow_rules(self._look, PACE, self._news)

    async def _look(self) -> bool:
        """Returns whether the kernel announces the next change. It does not for iptables-legacy."""
        is_announced = False
        with suppress(OSError, RingIpamError):
            await self._compare()
            is_announced = iptables.announces_changes()
        if self._flushed:  # the end of a container counts too, which changes no rule
            self._news.wake()
        return is_announced

    async def _compare(self) -> None:
        leases = await self._running()
        with_rules = await in_worker(_with_rules, leases) if leases else set()
        if self._had_rules - with_rules:
            leases = await self._running()  # a container may have ended meanwhile
        had_rules = (self._had_rules | with_rules) & {lease.lease for lease in leases}
        lost = had_rules - with_rules
        self._flushed = [lease for lease in leases if lease.lease in lost]
        if had_rules != self._had_rules:
            self._had_rules = had_rules
            await in_worker(replace_file, self._file, "\n".join((self._leases.boot, *had_rules, "")).encode())

    async def _running(self) -> list[Lease]:
        leases = filter(self._leases.is_of_this_boot, await self._leases.of())
        return [lease for lease in leases if lease.lease not in self._leases.pending_del]

    def _read(self) -> set[str]:
        with suppress(OSError, ValueError):  # there is none yet, or it is damaged
            boot, *numbers = self._file.read_text().splitlines()
            if boot == self._leases.boot:
                return set(numbers)
        return set()


def _with_rules(leases: Collection[Lease]) -> set[str]:
    """Return the numbers of the leases for which the standard plugins have a rule. Blocks, and raises OSError."""
    families = {family_of(lease.at) for lease in leases}
    attachments = {family: _attachments_in(iptables.PROGRAMS[family]) for family in families}
    addresses = _addresses_in_nftables()
    return {
        lease.lease
        for lease in leases
        if (lease.labels.get(NETWORK), lease.id) in attachments[family_of(lease.at)] or str(lease.address) in addresses
    }


def _attachments_in(program: str) -> set[tuple[str, str]]:
    """Return the network and the container of each rule in iptables or ip6tables."""
    if shutil.which(program) is None:
        return set()
    listing = program, iptables.WAIT, "-t", "nat", "-S"
    rules = output_of(*listing, "POSTROUTING")
    if "-j CNI-HOSTPORT-MASQ" in rules:  # `portmap` has published a port since the last flush
        with suppress(OSError):
            rules += output_of(*listing, "CNI-HOSTPORT-DNAT")
    return set(IN_IPTABLES.findall(rules))


def _addresses_in_nftables() -> set[str]:
    if shutil.which("nft") is None or nftables.generation() is None:
        return set()
    tables = TABLES.findall(output_of("nft", "list", "tables"))
    rules = "".join(output_of("nft", "list", "table", *table) for table in tables)
    return {"".join(groups) for groups in IN_NFTABLES.findall(rules)}
