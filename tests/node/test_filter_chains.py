"""The list of the daemon's chains is in the order of a packet, and no chain bypasses it."""

import re
from pathlib import Path

import ringipam
from ringipam.kernel.filter.hooks import Chain

HOOKS = "prerouting", "input", "forward", "output", "postrouting"


def test_the_chains_are_listed_in_the_order_of_a_packet() -> None:
    places = [(HOOKS.index(hook), priority) for _, _, hook, priority in (chain.value for chain in Chain)]

    assert places == sorted(places)


def test_only_that_list_gives_a_chain_a_hook_and_a_priority() -> None:
    files = Path(ringipam.__file__).parent.rglob("*.py")

    assert [file.name for file in files if re.search(r"hook \S+ priority [-{\w]", file.read_text())] == ["hooks.py"]
