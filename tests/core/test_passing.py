"""The outbox lets marked effects pass marked records, and nothing else (docs/safety.md, S43)."""

from ringipam.core.durable import PutMeta
from ringipam.core.events import Effect, Persist, Rebuild, Reply, Send
from ringipam.core.outbox import Outbox
from ringipam.core.wire.links import Envelope
from ringipam.core.wire.members import Ping

UNRELATED = Persist((PutMeta("a", "1"),), passable=True)
NEEDED = Persist((PutMeta("b", "1"),))
FIRST, SECOND = Envelope(b"", Ping(1)), Envelope(b"", Ping(2))
MARKED = Send(1, FIRST, passes=True)


def committing(*effects: Effect) -> Outbox:
    """An outbox that has begun to commit the records among these effects."""
    outbox = Outbox()
    outbox.push(effects)
    assert outbox.commit()
    return outbox


def test_only_marked_effects_pass_and_each_is_visible_once() -> None:
    renewal = Reply(2, None, passes=True)
    outbox = committing(UNRELATED, Send(1, FIRST), Reply(1, None), MARKED)
    assert outbox.visible() == [MARKED]

    outbox.push([UNRELATED, renewal])
    assert outbox.visible() == [renewal]
    assert outbox.visible() == []

    outbox.committed()
    assert outbox.visible() == [Send(1, FIRST), Reply(1, None)]


def test_marked_effects_wait_for_an_unmarked_record_and_keep_their_order() -> None:
    release = Send(1, SECOND, passes=True)
    outbox = committing(UNRELATED, NEEDED)
    outbox.push([UNRELATED, MARKED])
    assert outbox.visible() == []
    outbox.push([release])
    assert outbox.visible() == []

    outbox.committed()

    assert outbox.visible() == [MARKED, release]


def test_nothing_passes_the_greeting_of_its_link() -> None:
    greeting, elsewhere = Send(1, SECOND, leads=True), Send(2, FIRST, passes=True)
    outbox = committing(UNRELATED, greeting)
    assert outbox.visible() == []
    outbox.push([UNRELATED, MARKED, elsewhere])
    assert outbox.visible() == [elsewhere]

    outbox.committed()

    assert outbox.visible() == [greeting, MARKED]


def test_a_message_for_the_meantime_is_sent_once_and_only_if_the_other_waits() -> None:
    probe = Send(1, FIRST, meanwhile=SECOND)
    idle = Outbox()
    idle.push([probe])
    assert idle.visible() == [probe]

    outbox = committing(UNRELATED)
    outbox.push([UNRELATED, probe])
    assert outbox.visible() == [Send(1, SECOND)]
    outbox.committed()
    assert outbox.visible() == []
    assert outbox.commit()
    outbox.committed()
    assert outbox.visible() == [Send(1, FIRST)]


def test_nothing_passes_after_a_peer_has_become_another() -> None:
    outbox = committing(NEEDED, Rebuild(), UNRELATED, MARKED)

    outbox.committed()

    assert outbox.visible() == [Rebuild()]
