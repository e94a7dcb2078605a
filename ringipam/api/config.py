"""`ringipam.Config`: the settings of a host as programs and files give them. Two of them date from release 0.1."""

from __future__ import annotations

from dataclasses import dataclass, replace
from inspect import cleandoc
from ipaddress import ip_interface

from ringipam.errors import RequestError
from ringipam.model.address import Cidr, parse_subnet
from ringipam.model.config import Config as BaseConfig
from ringipam.model.config import format_endpoint, parse_endpoint


@dataclass(frozen=True)
class Config(BaseConfig):
    __doc__ = f"""{cleandoc(BaseConfig.__doc__ or "")}
:param iprange6: Old: one more `iprange`, of IPv6.
:param subnet6: Old: the default subnet of `Node.node(6)`.
"""

    iprange6: str | None = None
    subnet6: str | None = None

    def _check(self) -> None:
        if self.iprange6 is not None:
            second = parse_subnet(self.iprange6)
            if second.family != 6:
                raise RequestError(f"--iprange6 is an IPv6 range, not {second}: give others with --iprange")
            if self.subnet6 is not None and not second.range.covers(parse_subnet(self.subnet6).range):
                raise RequestError(f"--subnet6 {self.subnet6} does not lie inside --iprange6 {second}")
            object.__setattr__(self, "iprange", tuple(dict.fromkeys((*self.iprange, self.iprange6))))
        elif self.subnet6 is not None:
            raise RequestError("--subnet6 needs --iprange6, the range it lies in")
        super()._check()

    @property
    def universe(self) -> Cidr:
        """Old: the first of `ranges`."""
        return self.ranges[0]

    @property
    def universes(self) -> tuple[Cidr, ...]:
        """Old: `ranges`."""
        return self.ranges

    def of_family(self, family: int) -> Config:
        """Old: the configuration of a node for the ranges of one family. The IPv6 node has the next port."""
        ranges = tuple(str(cidr) for cidr in self.ranges if cidr.family == family)
        exclude = tuple(text for text in self.exclude if ip_interface(text).version == family)
        own = replace(self, iprange6=None, subnet6=None, iprange=ranges, exclude=exclude)
        if family == 4:
            return own
        return replace(
            own,
            subnet=self.subnet6,
            listen=_next_port(self.listen_on),
            advertise=None if self.advertise is None else _next_port(self.advertise),
            peers=tuple(map(_next_port, self.peers)),
            data_dir=self.data_dir / "ipv6",
        )


def _next_port(text: str) -> str:
    host, port = parse_endpoint(text)
    return format_endpoint(host, port + 1 if port else 0)
