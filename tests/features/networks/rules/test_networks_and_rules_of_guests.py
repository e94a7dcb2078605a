"""A new network wakes the table of the guests, which runs `nft` at each look, only if it can change that table."""

from unittest.mock import MagicMock

import pytest
from network_worlds import create, ring
from support.verbs import answer

from ringipam.core.documents.told import Tell
from ringipam.core.plan.apart import DOCKER_NETWORKS
from ringipam.features.guests.table_maintainer import Observer
from ringipam.model.address import parse_cidr

SUBNET = parse_cidr("10.32.16.0/24")


@pytest.mark.parametrize("has_project", [False, True])
def test_a_new_network_wakes_the_table_of_guests_only_where_an_engine_has_a_project(has_project: bool) -> None:
    world = ring()
    peer = world.hosts["h1"].peer
    host = MagicMock(routing=None, dns=None)
    host.node.read = lambda read: read(peer)
    observer = Observer(host, MagicMock())
    observer.plan()
    at_first = observer.version(peer)
    if has_project:
        answer(world, "h1", Tell(DOCKER_NETWORKS, (f"{SUBNET}=shop",)))
        assert observer.version(peer) != at_first
        assert observer.plan().projects == [SUBNET.range]
    before = observer.version(peer)

    create(world, "acme", "h1", subnet=SUBNET)

    assert (observer.version(peer) != before) == has_project
    assert observer.plan().projects == []
