"""The rules of iptables tell a packet for another container from a packet for the sender itself. No I/O."""

from ipaddress import ip_address
from random import Random

import pytest

from ringipam.kernel.filter import iptables
from ringipam.model.address import parse_cidr

RANGES = "10.0.0.0/8", "10.48.0.0/12", "10.32.0.0/16", "192.168.5.0/28", "fd48::/64", "fd48::/112"


def holds(test: str, source: int, target: int) -> bool:
    """Evaluate a test such as `-s VALUE/MASK ! -d VALUE/MASK`."""
    words = test.split()
    for option, address in ("-s", source), ("-d", target):
        place = words.index(option)
        value, mask = (int(ip_address(text)) for text in words[place + 1].split("/"))
        is_negated = words[place - 1] == "!"
        if (address & mask == value) == is_negated:
            return False
    return True


@pytest.mark.parametrize("text", RANGES)
def test_any_one_bit_tells_two_containers_apart_and_none_differs_from_itself(text: str) -> None:
    managed = parse_cidr(text)
    tests = list(iptables._differences(managed))
    source = managed.start + Random(text).randrange(managed.size)

    assert not any(holds(test, source, source) for test in tests)
    for place in range(managed.size.bit_length() - 1):
        target = source ^ (1 << place)
        assert any(holds(test, source, target) for test in tests)
        assert any(holds(test, target, source) for test in tests)


@pytest.mark.parametrize("text", RANGES)
def test_no_mask_begins_with_a_zero_byte_as_iptables_1_8_7_misreads_that(text: str) -> None:
    masks = [test.rpartition("/")[2] for test in iptables._differences(parse_cidr(text))]

    assert {ip_address(mask).packed[0] for mask in masks} == {255}
