"""The plugin protocol of Docker: its paths, requests and answers.

The fields are those of moby's libnetwork/ipams/remote/api. Unknown fields are ignored, as a newer engine may send more.
"""

import json
from http import HTTPStatus
from typing import Any

from msgspec import DecodeError, Struct, ValidationError, field
from msgspec.json import decode

from ringipam.errors import RequestError, RingIpamError
from ringipam.log import get_logger
from ringipam.runtimes.docker.driver import Driver
from ringipam.runtimes.docker.pools import GLOBAL, LOCAL, PoolRequest, Text
from ringipam.server.http import Request, Response
from ringipam.server.v1 import invalid

CONTENT_TYPE = "application/vnd.docker.plugins.v1.2+json"
ACTIVATE = "/Plugin.Activate"
FIXED_ANSWERS = {
    ACTIVATE: {"Implements": ["IpamDriver"]},
    # Docker need not replay its requests: when it starts, the leases are on this host's disk.
    "/IpamDriver.GetCapabilities": {"RequiresMACAddress": False, "RequiresRequestReplay": False},
    "/IpamDriver.GetDefaultAddressSpaces": {"LocalDefaultAddressSpace": LOCAL, "GlobalDefaultAddressSpace": GLOBAL},
}
TO_GATEWAY = ("RequestAddressType", "com.docker.network.gateway")
CONTAINER_NAME = "com.docker.network.endpoint.name"
"""An option that Docker sends after version 28."""
_log = get_logger(__name__)


class ReleasePoolRequest(Struct, rename="pascal"):
    """The fields of ReleasePool. All fields are required, here and below.

    Docker may repeat a failed request without its body. Such a request must not count as one that leaves the choice to
    the driver.
    """

    pool_id: Text = field(name="PoolID")


class ReleaseAddressRequest(ReleasePoolRequest):
    address: Text


class AddressRequest(ReleaseAddressRequest):
    options: dict[str, str] | None


REQUESTS = {
    "/IpamDriver.RequestPool": PoolRequest,
    "/IpamDriver.ReleasePool": ReleasePoolRequest,
    "/IpamDriver.RequestAddress": AddressRequest,
    "/IpamDriver.ReleaseAddress": ReleaseAddressRequest,
}


def _read(path: str, body: bytes) -> Any:
    """Decode a request. Raises RequestError."""
    if not body.strip():
        raise RequestError("the request came without its body: ask again")
    try:
        return decode(body, type=REQUESTS[path])
    except ValidationError as error:
        raise invalid(error) from None
    except DecodeError, RecursionError, UnicodeDecodeError:
        raise RequestError("the request is not JSON") from None


class Plugin:
    """Answers Docker's requests. `handle` raises nothing but cancellation."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver

    async def handle(self, request: Request) -> Response:
        path = request.path
        if path not in REQUESTS and path not in FIXED_ANSWERS:
            return _refuse(HTTPStatus.NOT_FOUND, f"there is no {path[:80]}")
        if request.method != "POST":
            return _refuse(HTTPStatus.METHOD_NOT_ALLOWED, f"{request.method} is not allowed here, only POST", "POST")
        if path == ACTIVATE:  # the first request after Docker has started
            self._driver.changed.set()
        try:
            return _render(HTTPStatus.OK, FIXED_ANSWERS.get(path) or await self._call(_read(path, request.body)))
        except RingIpamError as error:
            # Docker shows the `Error` of a 200 unchanged, and adds words to all other errors.
            return _refuse(HTTPStatus.OK, error.message)
        except Exception:
            _log.exception("%s failed", path)
            return _refuse(HTTPStatus.OK, "a bug in ringipam; the daemon's log has the details")

    async def _call(self, sent: PoolRequest | ReleasePoolRequest) -> object:
        match sent:  # subclasses first
            case PoolRequest():
                pool = await self._driver.request_pool(sent)
                return {"PoolID": str(pool), "Pool": str(pool.subnet), "Data": {}}
            case AddressRequest(pool_id, address, options):
                is_gateway = TO_GATEWAY in (options or {}).items()
                name = (options or {}).get(CONTAINER_NAME, "")
                interface = await self._driver.request_address(pool_id, address, gateway=is_gateway, name=name)
                return {"Address": interface, "Data": {}}
            case ReleaseAddressRequest(pool_id, address):
                await self._driver.release_address(pool_id, address)
            case ReleasePoolRequest(pool_id):
                await self._driver.release_pool(pool_id)
        return {}


def _render(status: int, answer: object, allow: str = "") -> Response:
    return Response(status, json.dumps(answer).encode(), CONTENT_TYPE, allow)


def _refuse(status: int, message: str, allow: str = "") -> Response:
    """Return an error in both forms that Docker knows. It reads `Error` if the status is 200, and `Err` otherwise."""
    line = " ".join(message.split())
    return _render(status, {"Error": line, "Err": line}, allow)
