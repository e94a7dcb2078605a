"""Short hashes with which hosts compare their ring, and the members that they know."""

from collections.abc import Iterable
from hashlib import blake2b


def ring_id_of(cluster: str) -> bytes:
    """Eight bytes of a hash of the cluster id. A receiver compares them with its own ring id (safety.md S6)."""
    return blake2b(cluster.encode(), digest_size=8).digest()


def hash_of(peers: Iterable[str]) -> bytes:
    return blake2b("\n".join(sorted(peers)).encode(), digest_size=8).digest()
