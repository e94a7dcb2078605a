"""Among many linked members, a change costs each host two messages, and still reaches all if the push does not."""

from collections import Counter

import pytest
from support.verbs import until
from support.worlds import world_of

from ringipam.core.members.members import MANY
from ringipam.core.peer import Peer
from ringipam.core.wire.gossip import Digest, Offer, Rumour, Want
from ringipam.core.wire.links import Envelope, Message

HOSTS = MANY + 4


@pytest.mark.long
@pytest.mark.parametrize("cut_off", [0, 1, HOSTS - 3])
def test_a_new_record_reaches_all_hosts_without_anti_entropy(cut_off: int) -> None:
    world = world_of(HOSTS, checked=False)
    world.network.unsaid = frozenset([Digest])
    world.run_for(2_000)
    origin, *others = (host.peer for host in world.hosts.values() if isinstance(host.peer, Peer))
    sent: Counter[type] = Counter()

    def count(source: str, target: str, message: Message, now: int, arrival: int | None) -> None:
        if isinstance(message, Envelope):
            sent[type(message.body)] += 1

    world.network.on_send = count
    for other in others[:cut_off]:
        world.network.cut("h1", other.state.settings.name)  # the links last for another second
    record = origin.state.members.publish(next_hops=(1,))
    origin.state.members.spread((), (record,), record.peer)

    until(world, lambda: any(sent[kind] for kind in (Rumour, Offer)), 2_000)
    until(world, lambda: all(other.state.members.get(record.peer) == record for other in others), 900, 50)
    world.run_for(500)

    if not cut_off:
        assert sent[Rumour] + sent[Offer] + sent[Want] == 2 * (HOSTS - 1)
