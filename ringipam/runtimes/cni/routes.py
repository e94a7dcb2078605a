"""Reads `ipam.routes` of a configuration: the routes that a container gets."""

from functools import lru_cache

from ringipam.errors import RequestError
from ringipam.model.address import address_text, parse_address, parse_interface
from ringipam.runtimes.cni.call import CONFIGS_CACHED, Section, wrong
from ringipam.runtimes.cni.errors import about

ROUTES_MAX = 256
ROUTE_NUMBERS = ("mtu", "advmss", "priority", "table", "scope")
"""Keys of a route since 1.1.0. libcni passes them on in every version."""


@lru_cache(maxsize=CONFIGS_CACHED)
def read_routes(ipam: Section) -> list[dict[str, object]]:
    routes = ipam.items("routes", "routes")
    if len(routes) > ROUTES_MAX:
        raise RequestError(f"ipam.routes has more than {ROUTES_MAX} routes")
    return [_route(Section(*route)) for route in routes]


def _route(route: Section) -> dict[str, object]:
    destination = route.text("dst")
    gateway = route.text("gw")
    with about(route.path):
        address, length = parse_interface(destination)
        shown: dict[str, object] = {"dst": f"{address_text(address)}/{length}"}
        if gateway:
            shown["gw"] = address_text(parse_address(gateway))
    for name in ROUTE_NUMBERS:
        if (number := route.get(name, int, "a number")) is not None:
            if not 0 <= number < 1 << 32:
                raise wrong(route.path_of(name), "a number below 4294967296", number)
            shown[name] = number
    return shown
