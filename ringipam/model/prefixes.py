"""The words for prefixes that something other than ringipam uses (core/unleased/prefixes.py)."""

from typing import Literal, NamedTuple

from ringipam.model.address import Cidr

Reason = Literal["excluded", "covered", "card", "router", "bridge", "subnet"]
"""Why a prefix is foreign, the strongest reason first."""


class OtherPath(NamedTuple):
    """A prefix that this host reaches without ringipam."""

    prefix: Cidr
    device: str
    gateway: int | None = None
    is_inner: bool = False
    """Whether the device leads only to containers or virtual machines of this host."""
    is_shim: bool = False
    """Whether the device is a macvlan or ipvlan, by which a host reaches its containers on the LAN."""

    @property
    def reason(self) -> Reason:
        if self.gateway is not None:
            return "router"
        return "bridge" if self.is_inner else "card"
