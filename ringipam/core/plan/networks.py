"""Reads the networks of the address plan, for the features that follow them. The core itself treats them as pools."""

from __future__ import annotations

from ringipam.core.members.shared import SharedDocuments
from ringipam.model.networks import DOCUMENTS, Networks


class CurrentNetworks:
    """A call returns the same object until a network changes."""

    def __init__(self) -> None:
        self._networks = Networks()
        self._hash = b""

    def __call__(self, shared: SharedDocuments) -> Networks:
        if self._hash != (found := shared.hash_of(DOCUMENTS)):
            self._networks = Networks.in_documents(shared.contents)
            self._hash = found
        return self._networks
