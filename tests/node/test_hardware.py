"""Which MAC addresses tell a machine from its clone."""

from ringipam.kernel.links import Link
from ringipam.node.hardware import lasting_macs


def link(kind: str, mac: str, permanent: str = "", bridge: int = 0) -> Link:
    return Link(1, kind, True, True, bridge, 1500, 0, frozenset({mac}), None, permanent)


def test_only_the_addresses_that_cards_were_made_with_count() -> None:
    found = [link("", "bond", "b"), link("", "bond", "a"), link("bridge", "same"), link("veth", "random")]

    assert lasting_macs(found, is_container=False) == lasting_macs(found, is_container=True) == ("a", "b")


def test_nothing_counts_if_the_cards_have_no_permanent_address() -> None:
    assert lasting_macs([link("", "random"), link("veth", "of a container")], is_container=False) == ()


def test_without_a_card_the_uplink_counts_unless_it_is_that_of_a_container() -> None:
    found = [link("veth", "uplink"), link("veth", "port", bridge=2)]

    assert lasting_macs(found, is_container=False) == ("uplink",)
    assert lasting_macs(found, is_container=True) == ()
