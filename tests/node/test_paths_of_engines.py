"""The paths to the engines' containers open only behind our filters, and a restart does not close them."""

import pytest

from ringipam.host.engines import Engines


def starting(*filters: str, has_networks: bool = True) -> Engines:
    engines = Engines()
    engines.note_networks([], has_any=has_networks)
    for name in filters:
        engines.expect_filter(name)
    return engines


def test_the_firewalls_stay_as_they_are_until_every_filter_was_tried() -> None:
    engines = starting("zones")
    decisions = []
    engines.on_change.append(lambda: decisions.append(engines.may_open))

    engines.note_filter("zones", is_written=True)
    engines.expect_filter("guests")
    engines.expect_no_more()
    engines.note_filter("guests", is_written=True)

    assert decisions == [None, None, True]


@pytest.mark.parametrize(("tries", "may_open"), [([False], False), ([False, True], True), ([True, False], True)])
def test_only_a_filter_that_was_never_written_keeps_the_paths_closed(tries: list[bool], may_open: bool) -> None:
    engines = starting("zones")
    engines.expect_no_more()
    for is_written in tries:
        engines.note_filter("zones", is_written=is_written)
    assert engines.may_open is may_open


def test_a_host_without_networks_of_engines_waits_for_no_filter_and_opens_nothing() -> None:
    engines = starting("zones", has_networks=False)
    engines.expect_no_more()
    assert engines.may_open is False
