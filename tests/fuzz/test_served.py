"""A real node handles random requests, valid and invalid ones, and bytes that are not HTTP.

The requests are made from its OpenAPI document. FUZZ_EXAMPLES is the number of requests for each operation. If it is
set, they differ in each run.
"""

import json
import os
from collections.abc import Iterator
from typing import Any

import http_target
import peer_target
import pytest
import schemathesis
from hypothesis import given, settings
from hypothesis import strategies as st
from node import Node, a_node
from schemathesis import GenerationMode
from schemathesis.checks import CheckFunction
from schemathesis.specs.openapi import checks

from ringipam.server import openapi

pytestmark = pytest.mark.long


EXAMPLES = int(os.environ.get("FUZZ_EXAMPLES", "0"))
CHECKS: list[CheckFunction] = [
    checks.negative_data_rejection,  # first, so that it can be left out for weave's paths
    checks.status_code_conformance,
    checks.content_type_conformance,
    checks.response_schema_conformance,
    checks.response_headers_conformance,
]
ALONE: dict[str, Any] = {"deadline": None, "derandomize": not EXAMPLES, "database": None}

ADDRESS_RANGE = "128.0.0.0/2"
"""So large that some random addresses lie in it."""
ADDRESSES = {"anyOf": [{"type": "string", "format": "ipv4"}, {"type": "string"}]}
LENGTHS = {"anyOf": [{"type": "string", "enum": ["1", "8", "24", "30", "32"]}, {"type": "string"}]}
NARROWER = {"address": ADDRESSES, "ip": ADDRESSES, "net": ADDRESSES, "len": LENGTHS}


def described() -> dict[str, Any]:
    """The served OpenAPI document, with hints for useful values in paths."""
    found: dict[str, Any] = json.loads(json.dumps(openapi.document(http_target.ROUTES, "0")))
    for operations in found["paths"].values():
        for parameter in [parameter for operation in operations.values() for parameter in operation["parameters"]]:
            parameter["schema"] = NARROWER.get(parameter["name"], parameter["schema"])
    return found


document = schemathesis.openapi.from_dict(described())
document.config.generation.update(modes=[GenerationMode.POSITIVE, GenerationMode.NEGATIVE])


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with a_node(tmp_path_factory.mktemp("node"), ADDRESS_RANGE) as node:
        yield node


@document.parametrize()
@settings(max_examples=EXAMPLES or 12, **ALONE)
def test_every_operation_answers_as_documented_and_a_refusal_changes_nothing(
    case: schemathesis.Case, node: Node
) -> None:
    before = node.durable()

    answer = case.call(base_url=node.url, timeout=60)

    assert answer.status_code != 500, answer.text
    assert "internal error: see the daemon's log" not in answer.text
    case.validate_response(answer, checks=CHECKS if case.path.startswith("/v1/") else CHECKS[1:])
    has_tried = (case.path, answer.status_code) == ("/v1/tunnels", 503)  # all hosts hear of the attempt and its end
    if (answer.status_code >= 400 and not has_tried) or case.method == "GET":
        assert node.durable() == before


def test_the_document_is_the_one_that_is_served(node: Node) -> None:
    request = b"GET /v1/openapi.json HTTP/1.1\r\nHost: localhost\r\n\r\n"

    assert node.says(request).startswith(b"HTTP/1.1 200 ")


junk = st.binary(max_size=300) | st.builds(
    b"%b %b HTTP/1.%b\r\n%b\r\n\r\n%b".__mod__,
    st.tuples(
        st.sampled_from([b"GET", b"POST", b"PUT", b"PATCH", b"PRI", b"get", b""]) | st.binary(max_size=9),
        st.sampled_from([b"/v1/leases", b"/ip/c1", b"*", b"http://localhost/v1/status", b"/%ff", b"//"])
        | st.binary(max_size=40),
        st.sampled_from([b"1", b"0", b"9", b""]),
        st.sampled_from(
            [b"Host: localhost", b"Transfer-Encoding: chunked", b"Content-Length: 99999999999999", b"\0:\0"]
        )
        | st.binary(max_size=60),
        st.sampled_from([b"", b"5\r\n{}\r\n0\r\n\r\n", b"ffffffffffffffff\r\n"]) | st.binary(max_size=60),
    ),
)


@given(junk)
@settings(max_examples=10 * EXAMPLES or 100, **ALONE)
def test_bytes_that_are_no_request_are_answered_or_hung_up_on_and_change_nothing(node: Node, request: bytes) -> None:
    before = node.durable()

    said = node.says(request)

    assert not said or said.startswith(b"HTTP/1.1 ")
    assert b"HTTP/1.1 500" not in said
    if not any(b"HTTP/1.1 %d" % status in said for status in (200, 201, 204)):
        assert node.durable() == before


hostile = st.integers(0, 1 << 32).map(lambda seed: peer_target.mutate(b"", seed)[1:])


@given(st.binary(max_size=300) | hostile)
@settings(max_examples=10 * EXAMPLES or 100, **ALONE)
def test_bytes_that_are_no_peers_are_hung_up_on_and_change_nothing(node: Node, sent: bytes) -> None:
    before = node.durable()

    node.says(sent, node.peer_port)

    assert node.durable() == before
