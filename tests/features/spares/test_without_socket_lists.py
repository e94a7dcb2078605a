"""A kernel can lack the modules that list sockets."""

from unittest.mock import Mock

import pytest

from ringipam.errors import NotReadyError
from ringipam.features.spares.host import SpareMaintainer

EXPERIMENTAL = 253
"""No kernel has such a module for this protocol."""


async def test_addresses_names_the_modules(monkeypatch: pytest.MonkeyPatch, nursery) -> None:
    monkeypatch.setattr("socket.IPPROTO_UDP", EXPERIMENTAL)

    with pytest.raises(NotReadyError, match="modprobe -a tcp_diag udp_diag"):
        await SpareMaintainer(Mock(), nursery).show()
