"""What a guest needs, from the plan. tests/hosts/test_guest_settings.py has what the host adds."""

import pytest
from process import ALONE, Daemon

from ringipam import AsyncClient, Config, NotFoundError, RequestError, open_node
from ringipam.api.leases import Allocate
from ringipam.model.address import parse_subnet
from ringipam_sim import Cluster

PLAN = {
    "pool": {
        "vms": {"cidr": "10.32.0.0/16", "gateway": "10.32.0.1", "dns": ["10.9.0.53", "10.9.1.53"]},
        "bare": {"cidr": "10.33.0.0/24"},
    }
}


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    daemon = Daemon(tmp_path_factory.mktemp("guests"), options=ALONE)
    try:
        daemon.start().close()
        yield daemon
    finally:
        daemon.kill()


def node_in(directory):
    return open_node(Config("10.32.0.0/12", data_dir=directory, listen="127.0.0.1:0"))


@pytest.fixture(params=["Node", "AsyncClient"])
async def ipam(request, running, tmp_path):
    async with node_in(tmp_path) if request.param == "Node" else AsyncClient(running.socket) as found:
        await found.prime()
        await found.apply(PLAN)
        yield found


@pytest.mark.parametrize("holder", ["vm1", "machine:vm2"])
async def test_a_guest_gets_the_gateway_and_name_servers_of_its_pool(ipam, holder):
    lease = await ipam.allocate(holder, pool="vms")

    found = await ipam.guest(lease)

    assert found == await ipam.guest(holder)
    assert found | {"mtu": 0} == {
        "id": holder,
        "address": str(lease.address),
        "prefix_len": 16,
        "gateway": "10.32.0.1",
        "name_servers": ["10.9.0.53", "10.9.1.53"],
        "search_domain": None,
        "mtu": 0,
    }


async def test_nothing_is_guessed(ipam):
    for lease in await ipam.allocate("plain"), await ipam.allocate("bare", pool="bare"):
        found = await ipam.guest(lease)
        assert (found["gateway"], found["name_servers"], found["search_domain"]) == (None, [], None)


async def test_a_gateway_outside_the_subnet_of_the_lease_is_left_out(ipam):
    assert (await ipam.guest(await ipam.allocate("narrow", "10.32.4.0/24")))["gateway"] is None


async def test_the_gateway_that_this_host_has_leased_counts_if_the_plan_has_none(tmp_path):
    async with node_in(tmp_path) as node:
        subnet = parse_subnet("10.32.4.0/24")
        gateway = await node.ask(Allocate(f"gateway:{subnet}", subnet, 30_000, "static", {"ringipam.via": "cni"}))

        assert (await node.guest(await node.allocate("vm", str(subnet))))["gateway"] == str(gateway.lease.address)
        assert (await node.guest(await node.allocate("other", "10.32.5.0/24")))["gateway"] is None


async def test_one_of_several_leases_must_be_named_and_it_must_exist(ipam):
    first, second = await ipam.allocate("two", pool="vms"), await ipam.allocate("two", pool="bare")

    with pytest.raises(RequestError, match=f"several addresses.*{second.address}"):
        await ipam.guest("two")
    with pytest.raises(RequestError, match="its own address"):
        await ipam.guest(first, second.address)
    assert (await ipam.guest("two", first.address))["gateway"] == "10.32.0.1"
    assert (await ipam.guest(second))["gateway"] is None
    assert await ipam.release(second) == [second]
    for gone in second, "nobody":
        with pytest.raises(NotFoundError):
            await ipam.guest(gone)


def test_a_simulated_host_answers_too():
    host = Cluster(hosts=1, iprange="10.32.0.0/12")["host1"]
    host.apply(PLAN)

    assert host.guest(host.allocate("vm", pool="vms"))["gateway"] == "10.32.0.1"
