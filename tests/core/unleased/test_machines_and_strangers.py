"""DHCP gives no machine an address that other hardware or a host uses (S37)."""

from dataclasses import replace

import pytest
from support.solo import Solo, ip
from support.strangers import PRINTER, Network

from ringipam.api.cluster import Apply
from ringipam.api.host import LookAround
from ringipam.api.leases import ClaimAddress
from ringipam.api.views import ShowConflicts
from ringipam.core.unleased.address_reports import OWN
from ringipam.errors import InUseError
from ringipam.features.machines.requests import PutMachine
from ringipam.model.plan import Plan, Pool


def with_machine(mac: str, announce: tuple[str, ...]) -> Network:
    network = Network(Solo(), "10.0.0.9")
    network.solo.settings = replace(network.solo.settings, copies=1)
    network.solo.restart()
    network.look()
    network.answer(Apply(Plan(pool={"metal": Pool("10.0.0.0/28", announce=announce)})))
    network.answer(PutMachine("m1", f"02:00:5e:00:00:{mac}"))
    return network


@pytest.mark.parametrize(("mac", "announce"), [("01", ("dhcp",)), ("02", ()), ("02", ("dhcp",))])
def test_dhcp_gives_no_machine_an_address_for_which_other_hardware_answers(mac: str, announce: tuple[str, ...]) -> None:
    network, address = with_machine(mac, announce), ip("10.0.0.9")
    claim = ClaimAddress("machine:m1", address, 24, 5_000)

    if mac == "02" and announce:
        network.refusal(claim, InUseError, f"is used by {PRINTER}, and machine:m1 has 02:00:5e:00:00:02")
        network.answer(PutMachine("m1", "02:00:5e:00:00:01"))
    network.solo.submit(claim)  # the answer waits for a DHCP server
    network.look()

    assert network.solo.stored.register[address].lease.id == "machine:m1"


@pytest.mark.parametrize("first", ["01", "03"])
def test_another_card_of_the_machine_may_answer(first: str) -> None:
    network, address = with_machine(first, ("dhcp",)), ip("10.0.0.9")

    network.solo.submit(ClaimAddress("machine:m1@02:00:5e:00:00:02", address, 24, 5_000), may_fail=InUseError)
    network.look()

    assert (address in network.solo.stored.register) == PRINTER.startswith(f"02:00:5e:00:00:{first}")


@pytest.mark.parametrize("is_this_host", [False, True])
def test_dhcp_gives_no_machine_the_address_of_a_host_unless_it_is_that_machine(is_this_host: bool) -> None:
    network, address = with_machine("01", ("dhcp",)), ip("10.0.0.5")
    network.solo.submit(LookAround(needs={address: OWN}, macs=frozenset({f"02:00:5e:00:00:0{2 - is_this_host}"})))

    network.solo.submit(ClaimAddress("machine:m1", address, 24, 5_000), may_fail=InUseError)

    assert (address in network.solo.stored.register) == is_this_host


@pytest.mark.parametrize("is_this_host", [False, True])
@pytest.mark.parametrize("announce", [("dhcp",), ()])
def test_a_host_that_gets_the_address_of_another_machine_later_shows_that(
    is_this_host: bool, announce: tuple[str, ...]
) -> None:
    network, address = with_machine("01", announce), ip("10.0.0.5")
    network.solo.submit(ClaimAddress("machine:m1", address, 24, 5_000))
    network.look()

    network.solo.submit(LookAround(needs={address: OWN}, macs=frozenset({f"02:00:5e:00:00:0{2 - is_this_host}"})))

    assert ("has the address of machine:m1 itself" in str(network.answer(ShowConflicts()))) != is_this_host
