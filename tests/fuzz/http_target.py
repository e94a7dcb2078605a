"""Fuzzes the HTTP API: any bytes get an answer that is not a 500, and a refused request changes nothing.

The parser, the routes and the peer with its ring are real. Only the socket is left out.
"""

import json
import random
import sys
from collections.abc import Iterator
from copy import copy
from dataclasses import fields
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

sys.path.insert(0, str(Path(__file__).parent.parent))

import msgspec
import trio
from support.solo import Solo

from ringipam.api.request import Answer, Verb
from ringipam.api.views import History
from ringipam.core.durable import Stored
from ringipam.core.events import Cancelled, DialFailed, FindPastLeases, PastLeasesFound
from ringipam.errors import RequestTimeoutError, RingIpamError
from ringipam.model.address import address_text
from ringipam.server.access import guarded
from ringipam.server.api import Api
from ringipam.server.http import Request, RequestParser, Response, render
from ringipam.server.routes import Route
from ringipam.server.surface import OPEN

ADDRESS_RANGE = "10.32.0.0/24"
CHUNK = 1_000
"""The number of bytes that arrive at once."""


class Served:
    """A node that answers at once, or else with a timeout."""

    def __init__(self) -> None:
        self.solo = Solo(ADDRESS_RANGE)
        self.solo.allocate("c1")
        self.solo.allocate("c2")

    async def ask(self, verb: Verb) -> Answer:
        if isinstance(verb, History):
            return {"address": address_text(verb.address), "history": []}
        solo = self.solo
        number = solo.ask(verb)
        for effect in solo.effects:
            if isinstance(effect, FindPastLeases):
                solo.step(PastLeasesFound(effect.number, ()))
        if number not in solo.answers:
            solo.step(Cancelled(number))
            raise RequestTimeoutError("not in time")
        answer = solo.structs[number]
        if isinstance(answer, RingIpamError):
            raise answer
        return answer

    def durable(self) -> list[object]:
        return [copy(getattr(self.solo.stored, field.name)) for field in fields(Stored)]

    def fail_dials(self) -> None:
        """Fail all dials, which leads to warnings in `status`."""
        self.solo.wait(0)
        for address in self.solo.dialled:
            self.solo.step(DialFailed(address, "refused"))


ROUTES = Api(Served(), "0").routes


def check(data: bytes) -> None:
    """Send `data` to a node that is alone in its ring."""
    trio.run(_check, data)


async def _check(data: bytes) -> None:
    served = Served()
    api = Api(served, "0")
    handle = guarded(api.handle, lambda: OPEN, on_loopback=True)
    parser = RequestParser()
    for at in range(0, len(data), CHUNK):
        if parser.fault is None:
            parser.feed(data[at : at + CHUNK])
    for request in parser.complete:
        before = served.durable()
        answer = await handle(request)
        _check_answer(request, answer)
        if answer.status >= 400:
            assert served.durable() == before, (request, answer, "changed something")
    served.fail_dials()
    for path in ("/v1/status", "/v1/peers", "/metrics"):
        answer = await api.handle(Request("GET", path, "", {}, b"", True))
        assert answer.status == 200, (path, answer)


def _check_answer(request: Request, answer: Response) -> None:
    assert answer.status != 500, (request, answer)
    assert b"internal error: see the daemon's log" not in answer.body, (
        request,
        answer,
    )  # weave's paths report it with a 400
    sent = render(answer, 0.0, keep_alive=request.keep_alive)
    assert sent.startswith(b"HTTP/1.1 %d " % answer.status)
    if answer.content_type == "application/json" and answer.status != 204:
        json.loads(answer.body)


# ── plausible requests ────────────────────────────────────────────────────────────────────────────

TEXTS = (
    *("c1", "c2", "c3", "_", "", " ", "a b", "a/b", "ü", "\ud800", "\x00", "\n", "x" * 257, "container", "static"),
    *("10.32.0.0", "10.32.0.1", "10.32.0.9", "10.32.0.255", "10.33.0.1", "::1", "fe80::1%eth0", "1" * 5_000),
    *("10.32.0.0/24", "10.32.0.8/29", "10.32.0.1/24", "10.0.0.0/8", "::/0", "24", "30", "33", "-1", "0", "٣", "²"),
    *("true", "false", "1e-9", "3600", "nan", "inf", "1e999", "me", "h:1", "h:99999", "[::1]:1", "a..b:1", "\ud800:1"),
)
NESTED: tuple[Any, ...] = ([], [[]], {}, {"a": "b"}, {"a": 1}, {"\ud800": "x"})
VALUES: tuple[Any, ...] = (*TEXTS, *NESTED, None, True, False, 0, 1, -1, 0.001, 1e308, 10**30)
HEADERS = (
    *("Host: localhost", "Host: 127.0.0.1:80", "Host: evil.example", "Origin: http://evil.example", "Host: [::1"),
    *("Connection: close", "Connection: upgrade\r\nUpgrade: h2c", "Expect: 100-continue", "Content-Type: text/plain"),
    *("Transfer-Encoding: chunked", "Content-Length: 3", "Content-Length: -1", "Content-Length: " + "9" * 30, "X:"),
)


def seeds() -> Iterator[bytes]:
    """A request for every route, with plausible values."""
    for number, route in enumerate(ROUTES):
        rng = random.Random(number)
        for texts, values in ((TEXTS[:1], TEXTS[:1]), (("10.32.0.9", "24"), TEXTS)):
            yield _request(route, rng, texts, values, ())


def mutate(data: bytes, seed: int) -> bytes:
    """Append a few requests to `data`, or replace it."""
    rng = random.Random(seed)
    sent = data if rng.random() < 0.3 else b""
    for _ in range(rng.randint(1, 3)):
        headers = rng.sample(HEADERS, rng.choice((0, 0, 0, 1, 2)))
        sent += _request(rng.choice(ROUTES), rng, TEXTS, VALUES, tuple(headers))
    if rng.random() < 0.2:
        at = rng.randrange(len(sent))
        sent = sent[:at] + rng.randbytes(rng.randrange(4)) + sent[at + rng.randrange(4) :]
    return sent


def _request(
    route: Route, rng: random.Random, texts: tuple[str, ...], values: tuple[Any, ...], headers: tuple[str, ...]
) -> bytes:
    given = (
        [field for field in msgspec.structs.fields(route.form) if f"{{{field.encode_name}}}" not in route.path]
        if route.form
        else []
    )
    in_query = route.method in ("GET", "DELETE")
    segments = [_segment(rng.choice(texts)) if part.startswith("{") else part for part in route.path.split("/")]
    query = {field.encode_name: rng.choice(texts) for field in given if in_query and rng.random() < 0.5}
    target = "/".join(segments) + (f"?{urlencode(query, errors='surrogatepass')}" if query else "")
    sent = [] if in_query else given
    wanted = {field.encode_name: rng.choice(values) for field in sent if field.required or rng.random() < 0.4}
    if rng.random() < 0.05:
        wanted[rng.choice(TEXTS)] = rng.choice(values)
    body = json.dumps(wanted).encode() if sent else b""
    if rng.random() < 0.03:
        body = rng.choice((b"[" * 100_000, b'{"id":' * 400, b'{"id": 1' + b"0" * 5_000 + b"}", b'{"id": NaN}', b"\xff"))
    lines = [f"{route.method} {target} HTTP/1.1", *(headers or ("Host: localhost",)), f"Content-Length: {len(body)}"]
    return "\r\n".join(lines).encode() + b"\r\n\r\n" + body


def _segment(text: str) -> str:
    return quote(text, safe="", errors="surrogatepass")
