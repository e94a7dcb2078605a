"""CNI configurations that several tests use."""

from typing import Any

from calling import IPRANGE

TWO = {"ranges": [[{"subnet": "10.1.2.0/24"}], [{"subnet": "10.1.3.0/24"}]]}
BOTH = (IPRANGE, "fd00::/48")
PTP: dict[str, Any] = {"type": "ptp"}
DUAL = {"ranges": [[{"subnet": "10.1.2.0/24"}], [{"subnet": "fd00::/64", "rangeStart": "fd00::a"}]]}
