"""The calls for names of Weave Net's router, so that its clients work unchanged (docs/http.md)."""

from functools import partial
from http import HTTPStatus
from urllib.parse import parse_qs

from ringipam.errors import RequestError
from ringipam.features.dns.names import relative, valid
from ringipam.features.dns.requests import ChangeNames
from ringipam.host.upkeep import logger
from ringipam.model.address import parse_address
from ringipam.model.lease import check_id
from ringipam.server.http import Response
from ringipam.server.routes import Arguments, Asker, Route
from ringipam.server.weave import refusal, text_response


def routes(domain: str, address: str) -> list[Route]:
    async def show(text: str, asker: Asker, arguments: Arguments) -> Response:
        return text_response(HTTPStatus.OK, text)

    def get(path: str, about: str, text: str) -> Route:
        return Route("GET", path, "name", f"weave: {about}", partial(show, text), refusal, {200: "text/plain"}, "read")

    def change(method: str, path: str, about: str) -> Route:
        respond = partial(_change, domain, method == "PUT")
        return Route(method, path, "name", f"weave: {about}", respond, refusal, {204: ""}, "allocate")

    return [
        get("/domain", "the domain of DNS.", f"{domain}."),
        get("/dns-address", "the address of the DNS server.", address),
        change("PUT", "/name/{id}/{ip}", "give an address the name in `fqdn`."),
        change("DELETE", "/name/{id}/{ip}", "remove the name in `fqdn` from an address, or all its names."),
        change("DELETE", "/name/{id}", "the same for all addresses of a container."),
        change("DELETE", "/name", "the same for all addresses of this host."),
    ]


async def _change(domain: str, is_added: bool, asker: Asker, arguments: Arguments) -> Response:
    path = arguments.path
    form = parse_qs(f"{arguments.body.decode(errors='replace')}&{arguments.query}")
    holder = check_id(path["id"]) if "id" in path else None
    address = parse_address(path["ip"]) if "ip" in path else None
    fqdn, name = form.get("fqdn", [""])[0], ""
    if fqdn or is_added:
        if not (names := valid([fqdn.removesuffix(".") + "."])):
            raise RequestError(f"fqdn is a name such as web.{domain}, not {fqdn[:80]!r}")
        name = relative(names.pop(), domain)
    if fqdn and not name:  # Weave's proxy registers every container, whatever its domain is
        logger.info("the name %s is ignored, as it lies outside %s", fqdn, domain, extra={"kind": "dns"})
    else:
        await asker.ask(ChangeNames(holder, address, domain, name, is_added))
    return Response(HTTPStatus.NO_CONTENT)
