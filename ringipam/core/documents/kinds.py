"""Declares every kind of shared document. The document `pool/web` has the kind `pool/` and the *subject* `web`.

All members must treat a kind alike, whatever their features. So the kinds of features are declared here too, and a
published kind keeps its properties. A host writes only declared kinds, but stores and passes on those of any release.
The model reads plans without the core, so it has the prefixes of the plan.
"""

from collections.abc import Callable, Iterable
from enum import Enum
from functools import partial
from typing import Any, NamedTuple

from msgspec import DecodeError, json

from ringipam.core.wire.gossip import DocumentVersion
from ringipam.errors import RequestError
from ringipam.model import apart, plan
from ringipam.model.closed import STATES
from ringipam.model.machine import read_machine, read_subnets
from ringipam.model.networks import NETWORK, Network
from ringipam.model.preference import read_added


class Deletions(Enum):
    STAY = "they count towards the limit for ever"
    FORGET = "a floor ends them (floor.py). Nothing may depend on them, and only known members may write the kind"
    WITH_PEER = "the subject is a peer, whose departure deletes the document. Then a floor ends it (departed.py)"
    AFTER_PEER = "like WITH_PEER, but a week after the departure"


class Travel(Enum):
    ALONE = "in any message"
    BESIDE_PLAN = "also in the one step in which two hosts exchange their plans, if those differ"
    AS_PLAN = "only in that step. With a part of the plan, the addresses of a renamed pool would be free (S40)"


STAY, FORGET, WITH_PEER, AFTER_PEER = Deletions
ALONE, BESIDE_PLAN, AS_PLAN = Travel


class Kind[T](NamedTuple):
    prefix: str
    read: Callable[[str], T | None]
    """Reads a content. `str` for plain text, and if only a feature or a higher room has the type: see `read_by`."""
    deletions: Deletions
    travel: Travel = ALONE
    are_many: bool = False
    """Whether the limit is `MACHINES_MAX` instead of `DOCUMENTS_MAX`."""
    by_operators: bool = False
    """Whether `status` warns of concurrent changes, and a host that leaves hands its changes over."""
    concerns_groups: bool = True
    """If false, the beats of virtual addresses may pass the commit of a change (core/passing.py)."""
    has_receipts: bool = False
    """Whether a host confirms that it acts on the kind (receipts.py)."""
    checked: str = ""
    """The subject of a document whose versions are refused unless they have a true value."""

    def read_by[S](self, read: Callable[[str], S | None]) -> Kind[S]:
        """The same kind with a reader that this file cannot import, as in `STAYS.read_by(as_json(Stay))`."""
        return Kind(self.prefix, read, *self[2:])

    def name(self, subject: object) -> str:
        return f"{self.prefix}{subject}"

    def subject(self, name: str) -> str:
        """Returns "" for a document of another kind."""
        return name.removeprefix(self.prefix) if name.startswith(self.prefix) else ""

    def subjects(self, versions: Iterable[DocumentVersion]) -> list[str]:
        """The subjects of the versions that are of this kind."""
        return [self.subject(version.name) for version in versions if version.name.startswith(self.prefix)]

    def value(self, content: str) -> T | None:
        """None for a deletion, for what only a newer release understands, and for what no correct member writes."""
        try:
            return self.read(content) if content else None
        except DecodeError, RequestError, ValueError:
            return None


def as_json[T](form: type[T]) -> Callable[[str], T]:
    return partial(json.decode, type=form)


def prefix_of(name: str) -> str:
    return name[: name.find("/") + 1]


# ── the address plan ─────────────────────────────────────────────────────────────────────────────

POOLS = Kind(
    plan.POOL_PREFIX, plan.read_pool, FORGET, AS_PLAN, by_operators=True, concerns_groups=False, has_receipts=True
)
GROUPS = Kind(plan.GROUP_PREFIX, plan.read_group, FORGET, AS_PLAN, by_operators=True)
SEARCHED = Kind("searched/", str, STAY, AS_PLAN)
"""The mode of a group, and its addresses outside the ranges that were up."""
DESCRIPTIONS = Kind(plan.ABOUT, str, FORGET)
WHOLE_ENTRIES = Kind(plan.WHOLE, str, FORGET)
NETWORKS = Kind(f"{NETWORK}/", as_json(Network), FORGET, BESIDE_PLAN, has_receipts=True)
"""A network's table comes no later than its pool (S49)."""
UNAWARE = Kind("unaware/", str, FORGET, BESIDE_PLAN, has_receipts=True)
"""The members that have missed a network (unaware.py)."""
TENANTS = Kind(f"{apart.TENANT}/", as_json(apart.TenantPools), FORGET, BESIDE_PLAN)
"""A newcomer has a tenant before the tenant's tokens."""
KEEP_TABLES = Kind(f"{plan.KEEP}/", str, FORGET)
NAMESPACE_TABLES = Kind(f"{plan.NAMESPACES}/", str, FORGET)
DOCKER_SETTINGS = Kind(prefix_of(apart.OF_DOCKER), as_json(apart.Setting), STAY)
TENANT_SETTINGS = Kind(prefix_of(apart.OF_TENANTS), as_json(apart.Setting), STAY)

# ── ranges, addresses and peers ──────────────────────────────────────────────────────────────────

CLOSED = Kind("range/", STATES.get, STAY, has_receipts=True)
ADDED = Kind("added/", read_added, STAY)
"""The order of an added range. Release 0.6 wrote none, and an attempt that has failed leaves its document too."""
ROUTERS = Kind("router/", str, STAY)
EXCLUDED = Kind("excluded/", str, STAY)
COVERED = Kind("covered/", str, STAY)
USED = Kind("used/", str, STAY)
"""These three are about foreign prefixes (core/unleased/prefix_reports.py)."""
ACCEPTED = Kind("accepted/", str, STAY)
"""The answer for an address that an operator has accepted."""
MACHINES = Kind("machine/", read_machine, STAY, are_many=True, by_operators=True, concerns_groups=False)
KEPT = Kind("brought/", str, STAY, are_many=True)
"""The leases of another ring that some host has kept as its own (core/lasting/other_ring.py)."""
NAMESAKES = Kind("namesakes/", str, STAY)
"""The names that two hosts share."""
FORMER = Kind("former/", str, STAY, are_many=True)
"""The peers whose leases a later peer has restored. A named peer deletes its document if it runs again."""
NEEDS = Kind("needs/", str, AFTER_PEER, are_many=True, concerns_groups=False)
"""The addresses that a peer needs itself (core/unleased/reports.py)."""
TWICE = Kind("twice/", str, WITH_PEER, are_many=True, concerns_groups=False)
"""The addresses of machines that somebody else has on a peer's host."""
DHCP = Kind("dhcp/", read_subnets, AFTER_PEER, concerns_groups=False)
"""The subnets that the DHCP server of a peer serves."""
TOLD = Kind("told/", str.split, WITH_PEER, are_many=True)
"""The lists that hosts tell each other (told.py)."""
ADDING = Kind("adding/", read_subnets, WITH_PEER)
"""The range that a coordinator may have added. Members write it while they wait for the outcome."""

# ── features ─────────────────────────────────────────────────────────────────────────────────────

TOKENS = Kind("token/", str, FORGET, are_many=True, has_receipts=True)
NAME_SETS = Kind("names/", str, FORGET, has_receipts=True)
STAYS = Kind("stays/", str, FORGET, are_many=True, concerns_groups=False)
"""The pod for which an address is kept."""
PINNED = Kind("pinned/", str, FORGET)
"""The host to which an operator has moved a group."""
GROWS = Kind("grows/", str, FORGET)
"""The groups that got mode `available` only because there were fewer than three hosts."""
DRAINED = Kind("drained/", str, STAY)
VOTER_SETS = Kind("voters/", as_json(tuple[str, ...]), STAY, checked="current")
TUNNELS = Kind("tunnels/", str, STAY, has_receipts=True)
ROUTED = Kind("routed/", str, STAY)
NODE_SLOTS = Kind("node/", str, STAY)

# ── what follows from the declarations ───────────────────────────────────────────────────────────

KINDS: dict[str, Kind[Any]] = {kind.prefix: kind for kind in list(globals().values()) if isinstance(kind, Kind)}


def _prefixes(has_property: Callable[[Kind[Any]], bool]) -> tuple[str, ...]:
    return tuple(prefix for prefix, kind in KINDS.items() if has_property(kind))


FORGOTTEN = _prefixes(lambda kind: kind.deletions is FORGET)
OF_PEERS = _prefixes(lambda kind: kind.deletions in (WITH_PEER, AFTER_PEER))
OUTLAST_PEERS = _prefixes(lambda kind: kind.deletions is AFTER_PEER)
PLAN = _prefixes(lambda kind: kind.travel is AS_PLAN)
WITH_PLAN = _prefixes(lambda kind: kind.travel is not ALONE)
MANY = _prefixes(lambda kind: kind.are_many)
BY_OPERATORS = _prefixes(lambda kind: kind.by_operators)
BESIDE_THE_PLAN = *MANY, DHCP.prefix
UNRELATED_DOCUMENTS = _prefixes(lambda kind: not kind.concerns_groups)
WITH_RECEIPTS = _prefixes(lambda kind: kind.has_receipts)
CHECKS = {kind.name(kind.checked): kind.value for kind in KINDS.values() if kind.checked}


def peer_of(name: str) -> str:
    """The peer after which a document of the kinds in `OF_PEERS` is named."""
    words = name.split("/")
    return words[2] if name.startswith(TOLD.prefix) and len(words) > 2 else words[1]
