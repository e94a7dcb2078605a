"""Runs `ringipam` like a later release: the same code with a changed wire format.

It speaks protocols `OLDEST` to `NEWEST`, appends elements to the arrays that may grow, and sends a message of an
unknown kind before each message after the greeting. It also accepts such messages.
"""

import os
import sys
from typing import Annotated, Any

import msgpack

from ringipam.core.wire import kinds, limits

OLDEST, NEWEST = (int(text) for text in os.environ["RINGIPAM_TEST_PROTOCOLS"].split())
limits.PROTOCOL_MIN, limits.PROTOCOL_MAX = OLDEST, NEWEST  # before other modules import these values

MORE: list[object] = [{"a later release": [1, [2]]}, None, "what else there is"]
KIND = 4_711


def _grown(make: type, *parts: kinds.Kind, added: int = 0) -> kinds.Kind:
    kind = known_record(make, *parts, added=added)
    return kind._replace(put=lambda peers, value: [*kind.put(peers, value), *MORE])


def _with_news(message: links.Message) -> bytes:
    """Encode `message`, preceded by a message that only a later release understands."""
    known = codec.frame(message)
    if not isinstance(message, links.Envelope):
        return known
    news = msgpack.packb([KIND, [], message.ring_id, [], *MORE])
    return len(news).to_bytes(codec.HEADER_BYTES, "big") + news + known


def _understand(self: Any, link: int, kind: int) -> None:
    assert kind == KIND


known_record, kinds.record = kinds.record, _grown  # before the messages are defined

from ringipam.core.wire import claims, fields  # noqa: E402

segments = fields.kind_of(claims.Segments)
claims.Segments = Annotated[
    Any, segments._replace(put=lambda peers, found: [[*segment, *MORE] for segment in segments.put(peers, found)])
]

from ringipam.cli import main  # noqa: E402
from ringipam.core.links.links import Links  # noqa: E402
from ringipam.core.wire import codec, links  # noqa: E402
from ringipam.node import link  # noqa: E402

if __name__ == "__main__":
    link.frame = _with_news
    Links.not_understood = _understand  # type: ignore[method-assign]
    sys.exit(main())
