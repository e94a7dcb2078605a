"""The address API of Weave Net's router, so that its clients work unchanged (docs/http.md lists the differences)."""

import json
from collections.abc import Iterable
from http import HTTPStatus

from ringipam.api.cluster import Prime, RemovePeers
from ringipam.api.leases import Allocate, ClaimAddress, Leased, Release
from ringipam.api.request import Permission, as_json
from ringipam.errors import NotFoundError, RequestError, RequestTimeoutError, RingIpamError
from ringipam.log import get_logger
from ringipam.model.address import Cidr, address_text, parse_address, parse_interface, parse_subnet
from ringipam.model.lease import (
    ANONYMOUS,
    BLOCK,
    CONTAINER,
    EXPOSED,
    STATIC,
    Lease,
    check_former_holder,
    check_id,
    check_new_holder,
)
from ringipam.model.preference import passed_over
from ringipam.model.times import TIMEOUT_S, TIMEOUT_S_MAX
from ringipam.server.http import TEXT, Response
from ringipam.server.questions import default_subnets, leases_of, status_of
from ringipam.server.routes import Arguments, Asker, Respond, Route

TIMEOUT_MS = round(TIMEOUT_S * 1000)
STATUS = """\
        Service: ipam
           Name: {peer[name]}
         Status: {condition}
          Range: {managed}
  DefaultSubnet: {subnet}
"""

_log = get_logger(__name__)


def text_response(status: int, text: str) -> Response:
    return Response(status, text.encode(), TEXT)


def refusal(error: RingIpamError) -> Response:
    """Return an error as Weave does: always with status 400 and one line of text."""
    return text_response(HTTPStatus.BAD_REQUEST, f"{error.message}\n")


async def _allocate(asker: Asker, arguments: Arguments) -> Response:
    """Return the address that the id has in the subnet, even if it was claimed with another prefix length.

    Allocates one if there is none.
    """
    holder = check_new_holder(arguments.path["id"])
    timeout_ms = TIMEOUT_MS
    subnet = _subnet_of(arguments) or await _default_of(asker, holder)
    # `reconcile` would release a `container` lease of the host itself.
    class_ = STATIC if holder == EXPOSED else CONTAINER
    verb: Allocate | ClaimAddress = Allocate(holder, subnet, timeout_ms, class_, is_implied="net" not in arguments.path)
    leases = _inside(subnet, await leases_of(asker, holder))
    held = next((lease for lease in leases if lease.class_ != BLOCK), None)
    if held is not None:  # claim it again, so that the node can refuse an address in doubt
        verb = ClaimAddress(holder, held.at, held.prefix_len, timeout_ms, outside=True, class_=class_)
    answer = await asker.ask(verb)
    assert isinstance(answer, Leased)
    return text_response(HTTPStatus.OK, f"{answer.lease.address}/{subnet.prefix_len}")


async def _claim(asker: Asker, arguments: Arguments) -> Response:
    path = arguments.path
    address, prefix_len = parse_interface(f"{path['ip']}/{path['len']}")
    holder = check_new_holder(path.get("id", EXPOSED))
    try:
        await asker.ask(ClaimAddress(holder, address, prefix_len, TIMEOUT_MS, outside=True))
    except RingIpamError as error:
        raise RequestError(f"Unable to claim: {error.message}") from error
    return Response(HTTPStatus.NO_CONTENT)


async def _expose(asker: Asker, arguments: Arguments) -> Response:
    """Reserve an address for the host. Weave's router also configured it on its bridge, which ringipam does not do."""
    response = await _claim(asker, arguments)
    interface = f"{arguments.path['ip']}/{arguments.path['len']}"
    _log.warning("ringipam configures no bridge: run `ip address add %s dev weave` if it is missing there", interface)
    return response


async def _release(asker: Asker, arguments: Arguments) -> Response:
    holder = check_former_holder(arguments.path["id"])
    try:
        await asker.ask(Release(holder))
    except NotFoundError:
        raise RequestError(f"Delete: no addresses for {holder}") from None
    return Response(HTTPStatus.NO_CONTENT)


async def _release_one(asker: Asker, arguments: Arguments) -> Response:
    address = parse_address(arguments.path["ip"])
    shown = address_text(address)
    holder = check_former_holder(arguments.path["id"])
    try:
        await asker.ask(Release(shown if holder == ANONYMOUS else holder, address))
    except NotFoundError:
        raise RequestError(f"Unable to free: Free: address {shown} not found for {holder}") from None
    return Response(HTTPStatus.NO_CONTENT)


async def _owned(asker: Asker, arguments: Arguments) -> Response:
    by_holder: dict[str, list[str]] = {}
    for lease in await leases_of(asker):
        by_holder.setdefault(lease.id, []).append(lease.interface)
    owned = [{"containerid": holder, "addrs": addresses} for holder, addresses in by_holder.items()]
    return Response(HTTPStatus.OK, json.dumps({"owned": owned}).encode() + b"\n")


async def _remove(asker: Asker, arguments: Arguments) -> Response:
    peer = arguments.path["id"]
    try:
        # According to Weave's manual, a peer is removed only after its machine was shut down.
        answer = await asker.ask(RemovePeers((peer,), TIMEOUT_MS, off=True))
    except NotFoundError:
        return text_response(HTTPStatus.OK, f"0 IPs taken over from {peer}\n")
    return text_response(HTTPStatus.OK, f"{as_json(answer)['taken']} IPs taken over from {peer}\n")


async def _ring(asker: Asker, arguments: Arguments) -> Response:
    while True:
        try:
            await asker.ask(Prime(round(TIMEOUT_S_MAX * 1000)))
            return text_response(HTTPStatus.OK, "")
        except RequestTimeoutError:
            pass  # this request waits until there is a ring or its client disconnects


async def _status(asker: Asker, arguments: Arguments) -> Response:
    """Return the part of Weave's status that concerns the address manager."""
    status = await status_of(asker)
    condition = f"{status['state']} ({status['reason']})" if status["reason"] else status["state"]
    managed = " ".join(shown["range"] for shown in status["ranges"])
    return text_response(HTTPStatus.OK, STATUS.format(condition=condition, managed=managed, **status))


def _subnet_of(arguments: Arguments) -> Cidr | None:
    path = arguments.path
    return parse_subnet(f"{path['net']}/{path['len']}") if "net" in path else None


async def _default_of(asker: Asker, holder: str) -> Cidr:
    """Return the first default subnet. An id keeps its address if a pool has moved the default since it got that."""
    subnets = await default_subnets(asker)
    if (former := passed_over(subnets)) is None:
        return subnets[0]
    leases = (lease for lease in await leases_of(asker, holder) if lease.class_ != BLOCK)
    for lease in leases:
        for subnet in (subnets[0], former):
            if lease.at in subnet.range:
                return subnet
    return subnets[0]


async def _lookup(asker: Asker, arguments: Arguments) -> Response:
    holder = check_id(arguments.path["id"])
    subnet = _subnet_of(arguments) or await _default_of(asker, holder)
    leases = _inside(subnet, await leases_of(asker, holder))
    if outrun := [lease for lease in leases if lease.is_outrun]:  # this answer has no room for a warning
        raise RequestError(f"another host may use {outrun[0].address} too: see `ringipam status`")
    return text_response(HTTPStatus.OK, " ".join(lease.interface for lease in leases))


async def _default(asker: Asker, arguments: Arguments) -> Response:
    return text_response(HTTPStatus.OK, str((await default_subnets(asker))[0]))


def _inside(subnet: Cidr, leases: Iterable[Lease]) -> list[Lease]:
    return [lease for lease in leases if lease.at in subnet.range]


def _route(method: str, path: str, verb: str, about: str, respond: Respond, answers: dict[int, str]) -> Route:
    return Route(method, path, verb, f"weave: {about}", respond, refusal, answers, _PERMISSIONS.get(verb, "allocate"))


_PLAIN = {200: "text/plain"}
_EMPTY = {204: ""}
_PERMISSIONS: dict[str, Permission] = {"lookup": "read", "status": "read", "remove": "admin"}


ROUTES = (
    _route("POST", "/ip/{id}", "allocate", "allocate in the default subnet.", _allocate, _PLAIN),
    _route("POST", "/ip/{id}/{net}/{len}", "allocate", "allocate in this subnet.", _allocate, _PLAIN),
    _route("GET", "/ip/{id}", "lookup", "addresses in the default subnet.", _lookup, _PLAIN),
    _route("GET", "/ip/{id}/{net}/{len}", "lookup", "addresses in this subnet.", _lookup, _PLAIN),
    _route("PUT", "/ip/{id}/{ip}/{len}", "claim", "claim this address.", _claim, _EMPTY),
    _route("POST", "/expose/{ip}/{len}", "claim", "claim this address for the host itself.", _expose, _EMPTY),
    _route("DELETE", "/ip/{id}", "release", "release all addresses of a container.", _release, _EMPTY),
    _route("DELETE", "/ip/{id}/{ip}", "release", "release one address.", _release_one, _EMPTY),
    _route("GET", "/ip", "lookup", "all containers and their addresses.", _owned, {200: "application/json"}),
    _route("GET", "/ring", "prime", "wait until there is a ring.", _ring, _PLAIN),
    _route("DELETE", "/peer/{id}", "remove", "take over what a dead peer owns.", _remove, _PLAIN),
    _route("GET", "/status", "status", "the state of this host.", _status, _PLAIN),
    _route("GET", "/ipinfo/defaultsubnet", "status", "the default subnet.", _default, _PLAIN),
)
