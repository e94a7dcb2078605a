"""The ring id, which every envelope contains."""

from __future__ import annotations

from hashlib import blake2b


def ring_id_of(cluster: str) -> bytes:
    """Eight bytes of a hash of the cluster id. The receiver of a message compares them with its own (safety.md S6)."""
    return blake2b(cluster.encode(), digest_size=8).digest()
