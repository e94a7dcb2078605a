"""Gateways and auxiliary addresses are leased as long as a network of Docker has them."""

from pathlib import Path

import pytest
from support.docker_api import BUILT_IN, NET, hosting

from ringipam.errors import NotReadyError
from ringipam.model.address import address_text
from ringipam.model.lease import outlives_host, with_helpers
from ringipam.runtimes.apiclient import ApiError


async def test_a_gateway_given_back_is_free_on_a_ring_of_one_when_no_network_has_it(tmp_path: Path) -> None:
    async with hosting(tmp_path) as host:
        await host.gateway()
        await host.driver.release_address(NET, "10.32.5.1")
        await host.look()  # a network of Docker still uses it
        assert await host.held() == {"gateway:10.32.5.0/24"}

        host.api.networks = [BUILT_IN]
        await host.driver.release_address(NET, "10.32.5.1")
        await host.look()
        assert await host.held() == set()


async def test_a_gateway_given_back_and_asked_for_again_stays(tmp_path: Path) -> None:
    async with hosting(tmp_path) as host:
        host.api.networks = [BUILT_IN]
        await host.gateway()
        await host.driver.release_address(NET, "10.32.5.1")

        await host.gateway()
        await host.look()

        assert await host.held() == {"gateway:10.32.5.0/24"}


async def test_a_gateway_that_a_new_network_asks_for_while_docker_is_looked_at_stays(tmp_path: Path) -> None:
    async with hosting(tmp_path) as host:
        await host.gateway()
        host.api.networks = [BUILT_IN]  # the network that used it is gone, and the new one is not listed yet
        await host.driver.release_address(NET, "10.32.5.1")
        before = await host.node.leases()
        host.api.meanwhile = host.gateway

        await host.look()

        assert host.api.meanwhile is None
        assert await host.node.leases() == before


@pytest.mark.usefixtures("no_grace")
async def test_a_gateway_that_other_hosts_may_have_stays_until_it_is_freed_by_hand(tmp_path: Path) -> None:
    async with hosting(tmp_path / "a", insecure=True) as host:
        other = {"insecure": True, "name": "host2", "peers": [host.node.listening], "init": "observer"}
        async with hosting(tmp_path / "b", **other) as second:
            await host.gateway()
            await second.node.allocate("c1")
            host.api.networks = second.api.networks = [BUILT_IN]

            await host.driver.release_address(NET, "10.32.5.1")
            await host.look()
            await second.look()

            assert await host.held() == {"gateway:10.32.5.0/24"}
            await host.node.release("gateway:10.32.5.0/24")
            assert await host.held() == set()


async def test_a_host_with_a_network_takes_over_the_gateway_when_its_holder_lets_go(tmp_path: Path) -> None:
    async with hosting(tmp_path / "a", insecure=True, quarantine_s=0.0) as host:
        other = {"insecure": True, "name": "host2", "peers": [host.node.listening], "init": "observer"}
        async with hosting(tmp_path / "b", **other) as second:
            await host.gateway()
            await second.gateway()
            assert await second.held() == set()
            await second.look()
            assert await second.held() == set()

            await host.node.release("gateway:10.32.5.0/24")
            assert await second.give() != "10.32.5.1"  # not even before the next comparison
            await second.look()

            assert "gateway:10.32.5.0/24" in await second.held()


async def test_a_hosts_own_gateway_is_kept_with_its_network_and_released_after_it(tmp_path: Path) -> None:
    async with hosting(tmp_path / "a", insecure=True) as host:
        other = {"insecure": True, "name": "host2", "peers": [host.node.listening], "init": "observer"}
        async with hosting(tmp_path / "b", **other) as second:
            host.api.networks[1]["IPAM"]["Config"] = [{"Subnet": "10.32.5.0/24"}]
            await host.gateway(address="")
            await second.gateway(address="")
            [lease] = await host.node.leases()

            await host.driver.release_address(NET, str(lease.address))  # as for a second network, which Docker refused
            await host.look()
            assert await host.node.leases() == [lease]

            host.api.networks = [BUILT_IN]
            await host.driver.release_address(NET, str(lease.address))
            await host.look()
            assert await host.held() == set()
            assert await second.held() == {"gateway:10.32.5.0/24"}


async def test_an_auxiliary_address_is_leased_again_after_the_data_was_lost(tmp_path: Path) -> None:
    async with hosting(tmp_path) as host:
        await host.node.claim("printer", "10.32.5.3/24")
        host.api.networks[1]["IPAM"]["Config"][0]["AuxiliaryAddresses"] = {"nas": "10.32.5.2", "printer": "10.32.5.3"}

        await host.look()

        assert await host.give() == "10.32.5.4"
        assert "10.32.5.2" in await host.held()


async def test_an_auxiliary_address_outlives_its_host_and_that_of_a_container_does_not(tmp_path: Path) -> None:
    async with hosting(tmp_path) as host:
        for address in "10.32.5.2", "10.32.5.3":  # Docker asks for both in the same way
            await host.driver.request_address(NET, address)
        host.api.networks[1]["IPAM"]["Config"][0]["AuxiliaryAddresses"] = {"nas": "10.32.5.2"}

        await host.look()

        leases = with_helpers(await host.node.leases())
        assert {lease.id for lease in leases if outlives_host(lease) and lease.role == "endpoint"} == {"10.32.5.2"}
        await host.driver.release_address(NET, "10.32.5.2")
        assert "10.32.5.2" not in await host.held()


async def test_docker_can_release_an_auxiliary_address_that_was_leased_again_with_ip_range(
    tmp_path: Path,
) -> None:
    async with hosting(tmp_path) as host:
        config = {"IPRange": "10.32.5.128/25", "AuxiliaryAddresses": {"nas": "10.32.5.2"}}
        host.api.networks[1]["IPAM"]["Config"][0] |= config
        await host.look()

        await host.driver.release_address("local:10.32.5.0/24,10.32.5.128/25", "10.32.5.2")

        assert "10.32.5.2" not in await host.held()


async def test_an_auxiliary_address_whose_owner_is_silent_does_not_hold_up_the_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with hosting(tmp_path) as host:
        host.api.networks[1]["IPAM"]["Config"][0]["AuxiliaryAddresses"] = {"nas": "10.32.5.2", "printer": "10.32.5.200"}
        claim = host.driver.claim

        async def claim_unless_silent(pool, address, timeout_ms):
            if address_text(address) == "10.32.5.2":
                raise NotReadyError("its owner cannot be reached")
            return await claim(pool, address, timeout_ms)

        monkeypatch.setattr(host.driver, "claim", claim_unless_silent)

        with pytest.raises(NotReadyError):
            await host.reconciler.compare()

        assert "10.32.5.200" in await host.held()


async def test_an_auxiliary_address_of_a_template_is_left_to_the_network_that_is_made_from_it(tmp_path: Path) -> None:
    async with hosting(tmp_path) as host:
        host.api.networks[1]["ConfigOnly"] = True
        host.api.networks[1]["IPAM"]["Config"][0]["AuxiliaryAddresses"] = {"nas": "10.32.5.2"}

        await host.look()

        assert await host.give("10.32.5.2") == "10.32.5.2"


async def test_gateways_are_held_for_networks_of_this_driver_alone(tmp_path: Path) -> None:
    async with hosting(tmp_path) as host:
        host.api.networks[1]["IPAM"]["Driver"] = "default"
        await host.look()
        assert await host.held() == set()


async def test_a_gateway_that_somebody_else_was_given_is_told_once(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with hosting(tmp_path) as host:
        await host.node.claim("c1", "10.32.5.254/24")
        host.api.networks[1]["IPAM"]["Config"] = [{"Subnet": "10.32.5.0/24", "Gateway": "10.32.5.254"}]
        for _ in range(3):
            await host.look()
    logged = [record.message for record in caplog.records if "gateway" in record.message]
    assert logged == [
        "the gateway of a Docker network is leased to something else: the gateway 10.32.5.254 of 10.32.5.0/24 is"
        " in use by c1 on host1: name another with --gateway"
    ]


async def test_docker_is_compared_soon_after_it_has_named_a_gateway(tmp_path: Path) -> None:
    """Only then does this host renew the lease, which another one may have."""
    async with hosting(tmp_path) as host:
        await host.driver.request_address(NET, "10.32.5.1", gateway=True)

        assert host.driver.changed.is_set()


async def test_a_gateway_is_leased_although_the_engine_cannot_be_recorded(tmp_path: Path) -> None:
    (tmp_path / "docker-engine").mkdir()
    async with hosting(tmp_path) as host:
        with pytest.raises(ApiError):
            await host.look()

        assert "gateway:10.32.5.0/24" in await host.held()
