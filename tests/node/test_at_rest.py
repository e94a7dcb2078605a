"""The work of a daemon follows changes, not timers. These tests count it, most of them on a clock that jumps."""

import os
import socket
import subprocess
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from ringipam import features
from ringipam.api.cluster import Apply
from ringipam.api.request import Answer, Verb
from ringipam.assembly import open_assembly
from ringipam.features.routes.firewalls import Iptables
from ringipam.host import open_network
from ringipam.host.journal import RecentLines
from ringipam.kernel.addresses import add_address
from ringipam.kernel.filter import iptables, nftables
from ringipam.kernel.filter.opening import Opening
from ringipam.kernel.links import add_veth, set_up
from ringipam.kernel.namespaces import add_namespace, inside, remove_namespace
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import NetworkChanges, Route, delete_route, put_route
from ringipam.kernel.sockets import connected_addresses
from ringipam.model.address import parse_address, parse_cidr
from ringipam.model.config import Config
from ringipam.model.plan import Group, Plan, Pool
from ringipam.node.clock import next_round_s
from ringipam.node.environment import Environment
from ringipam.node.node import Node, open_node
from ringipam.node.watches import version_of_leases

pytestmark = pytest.mark.root

RANGE = parse_cidr("10.32.0.0/12")


@pytest.fixture
def host() -> Iterator[str]:
    """A network namespace with one network, which changes only if a test changes it.

    Its links have no IPv6. The kernel would report their link-local addresses one or two real seconds later, which can
    be at any time of a clock that jumps.
    """
    name = f"ri{os.getpid()}-rest"
    add_namespace(name)
    inside(name, partial(Path("/proc/sys/net/ipv6/conf/default/disable_ipv6").write_text, "1"))
    with inside(name, Netlink) as netlink:
        add_veth(netlink, "eth0", "eth1", name)
        for link in "lo", "eth0", "eth1":
            set_up(netlink, link)
        add_address(netlink, "eth0", "192.168.77.1/24")
    yield name
    remove_namespace(name)


@asynccontextmanager
async def resting(directory: Path, asked: Counter[str]) -> AsyncIterator[Node]:
    """Run a node with all features. Once it has started, count their requests in `asked`."""
    config = Config(
        str(RANGE), name="h1", listen="127.0.0.1:0", data_dir=directory, socket=directory / "s", routes="direct"
    )
    async with open_node(config, features=features.rules()) as node, AsyncExitStack() as stack:
        await node.allocate("c1")
        host = await stack.enter_async_context(open_network(node))
        for module in features.modules("host"):
            await stack.enter_async_context(module.open_host(host))
        await trio.sleep(15)
        ask = node.ask

        async def counted(verb: Verb) -> Answer:
            asked[type(verb).__name__] += 1
            return await ask(verb)

        node.ask = counted
        yield node


def run_in(host: str, test: Callable[[], Awaitable[None]]) -> None:
    inside(host, partial(trio.run, test, clock=MockClock(autojump_threshold=0.002)))


@pytest.mark.feature("virtual")
@pytest.mark.feature("spares")
def test_features_with_nothing_to_do_ask_seldom(host: str, tmp_path: Path) -> None:
    asked: Counter[str] = Counter()

    async def rest() -> None:
        async with resting(tmp_path, asked):
            await trio.sleep(60)

    run_in(host, rest)

    assert 1 <= asked["KeepSpares"] <= 8
    assert 1 <= asked["FindRoutes"] <= 16
    assert asked["ReadGroups"] == asked["ShowPlan"] == 0


class Steps(trio.abc.Instrument):
    def __init__(self) -> None:
        self.of_task: Counter[str] = Counter()

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self.of_task[task.name.rpartition("ringipam.")[2]] += 1


@pytest.mark.feature("dns")
@pytest.mark.feature("virtual")
def test_no_task_of_a_calm_host_polls(host: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ringipam.features.virtual.host.LEFTOVER_S", -1)  # it does not follow the clock that jumps
    password = tmp_path / "password"
    password.write_text("correct horse battery staple")
    config = Config(
        str(RANGE),
        name="h1",
        listen="127.0.0.1:0",
        data_dir=tmp_path / "data",
        socket=tmp_path / "s",
        password_file=password,
        routes="direct",
        dns=True,
        dns_upstream=("127.0.0.1:5353",),
        watch=(tmp_path / "podman.sock",),
        docker_api=tmp_path / "docker.sock",
        docker_plugin=tmp_path / "plugin.sock",
    )
    steps = Steps()

    async def rest() -> None:
        async with open_assembly(config, Environment(), RecentLines(), is_service=False, serves_cni=True) as whole:
            await whole.node.allocate("c1")
            await trio.sleep(120)
            trio.lowlevel.add_instrument(steps)
            await trio.sleep(10 * 60)
            trio.lowlevel.remove_instrument(steps)

    run_in(host, rest)

    # These two look at counters in the same wake-ups. `FileChanges` hears of the mounts of all other tests.
    counting = {"features.routes.host.RouteMaintainer.keep_routes", "features.by_routes.holdings.Holdings.run"}
    busy = {name: count for name, count in steps.of_task.items() if count > 10 * 8}
    assert busy.keys() <= {*counting, "node.file_changes.FileChanges.run", "node.driver.Driver.keep_time"}, busy
    assert 0 < steps.of_task["node.driver.Driver.keep_time"] <= 10 * 25


@pytest.mark.feature("virtual")
@pytest.mark.feature("spares")
def test_a_calm_host_lists_its_connections_soon_after_a_new_one_and_else_seldom(
    host: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    lists: list[set[int]] = []

    def noted(netlink: Netlink) -> set[int]:
        lists.append(connected_addresses(netlink))
        return lists[-1]

    async def connect() -> None:
        async with resting(tmp_path, Counter()):
            await trio.sleep(60)
            await trio.sleep_until(next_round_s(60) + 10)
            lists.clear()
            await trio.sleep(30)
            assert not lists
            with socket.create_server(("192.168.77.1", 0)) as server, socket.create_connection(server.getsockname()):
                await trio.sleep(5.5)
            assert lists == [{parse_address("192.168.77.1")}]

    monkeypatch.setattr("ringipam.features.routes.foreign.connected_addresses", noted)
    run_in(host, connect)


def test_a_calm_host_follows_a_lease_at_once(host: str, tmp_path: Path) -> None:
    async def allocate() -> None:
        async with resting(tmp_path, Counter()) as node:
            watch = node.watch(version_of_leases)
            await trio.sleep(60)
            assert node.is_calm
            for number in range(10):
                watch.take()
                await node.allocate(f"new-{number}")
                with trio.fail_after(0.5):
                    await watch.wait()

    run_in(host, allocate)


@pytest.mark.feature("virtual")
@pytest.mark.feature("spares")
@pytest.mark.parametrize(
    ("plan", "request_name"),
    [
        (Plan(group={"web": Group(("192.168.77.100/24",))}), "ReadGroups"),
        (Plan({"lan": Pool("10.32.1.0/24", gateway="10.32.1.1", announce=("arp",), standby=1)}), "KeepSpares"),
    ],
)
def test_a_new_plan_wakes_its_feature_at_once(host: str, tmp_path: Path, plan: Plan, request_name: str) -> None:
    asked: Counter[str] = Counter()

    async def apply() -> None:
        async with resting(tmp_path, asked) as node:
            await node.ask(Apply(plan))
            await wait_all_tasks_blocked()
            assert asked[request_name]

    run_in(host, apply)


def test_own_routes_are_told_from_those_of_other_programs(host: str) -> None:
    with inside(host, Netlink) as own, inside(host, Netlink) as other, inside(host, NetworkChanges) as changes:

        def noticed() -> list[tuple[bool, Route]]:
            notices = changes.read(own)
            return notices.routes if notices else []

        put_route(own, Route(RANGE))
        assert not noticed()
        delete_route(other, Route(RANGE))
        assert noticed() == [(False, Route(RANGE))]


@pytest.fixture
def programs(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The programs that are run for the firewalls."""
    if not iptables.announces_changes():
        pytest.skip("needs iptables-nft")
    names: list[str] = []
    run = iptables.output_of

    def noted(*command: str, text: str = "") -> str:
        names.append(command[0])
        return run(*command, text=text)

    for module in iptables, nftables:
        monkeypatch.setattr(module, "output_of", noted)
    return names


def opening(hosts: int) -> Opening:
    return Opening(6783, [RANGE], [parse_cidr(f"192.168.77.{2 + number}/32") for number in range(hosts)], ["eth0"])


def output_in(host: str, *command: str) -> str:
    return inside(host, partial(subprocess.check_output, command, text=True))


@pytest.mark.needs("nft")
def test_a_host_that_joins_costs_the_firewalls_one_program(host: str, programs: list[str]) -> None:
    writer, tables = Iptables(), nftables.KnownTables()

    def look(hosts: int) -> None:
        inside(host, partial(writer.admit, opening(hosts)))
        inside(host, partial(nftables.admit, opening(hosts), tables))

    look(1)
    programs.clear()
    look(2)
    look(2)  # the kernel reports our own change, too

    assert programs == ["iptables-restore"]
    changed = output_in(host, "iptables", "-S")
    inside(host, partial(iptables.admit, opening(2)))
    assert "192.168.77.3" in changed
    assert changed == output_in(host, "iptables", "-S")


def test_a_join_writes_only_the_rules_of_that_host(
    host: str, programs: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    writer = Iptables()
    commands: list[str] = []
    restore = iptables._restore

    def noted(program: str, table: str, lines: list[str]) -> None:
        commands.extend(lines)
        restore(program, table, lines)

    def look(*addresses: str) -> list[str]:
        """Return the commands for these hosts."""
        hosts = [parse_cidr(f"{address}/32") for address in addresses]
        wanted = Opening(6783, [RANGE], hosts, ["eth0"], [parse_cidr("10.32.0.0/24")])
        commands.clear()
        inside(host, partial(writer.admit, wanted))
        return list(commands)

    monkeypatch.setattr(iptables, "_restore", noted)
    look("192.168.77.5")

    assert look("192.168.77.2", "192.168.77.5") == [
        '-A RINGIPAM-6783 -s 192.168.77.2/32 -i "eth0" -j RINGIPAM-6783-TO',
        '-A RINGIPAM-6783 -s 192.168.77.2/32 -o "eth0" -j RINGIPAM-6783-TO',
        "-A RINGIPAM-6783-TO -d 192.168.77.2/32 -j ACCEPT",
    ]
    in_an_unrouted_part = look("10.32.0.7", "192.168.77.2", "192.168.77.5")
    assert [" 10.32.0.7/32 " in command for command in in_an_unrouted_part] == [True, True, True]
    assert output_in(host, "iptables", "-S", "RINGIPAM-6783-TO").split()[5::6] == [
        *("10.32.0.7/32", "10.32.0.0/24", str(RANGE), "192.168.77.5/32", "192.168.77.2/32")
    ]
    look("192.168.77.2")
    listed = output_in(host, "iptables", "-S")
    assert [address in listed for address in ("10.32.0.7", "192.168.77.2", "192.168.77.5")] == [False, True, False]


def test_a_rule_that_was_deleted_while_a_host_joined_comes_back(host: str, programs: list[str]) -> None:
    writer = Iptables()
    inside(host, partial(writer.admit, opening(1)))
    output_in(host, "iptables", "-F", "FORWARD")

    inside(host, partial(writer.admit, opening(2)))

    assert "-j RINGIPAM-6783" in output_in(host, "iptables", "-S", "FORWARD")


@pytest.mark.needs("nft")
def test_the_rules_are_removed_where_iptables_cannot_list_them(host: str) -> None:
    inside(host, partial(Iptables().admit, opening(1)))
    only_for_nft = "ip saddr . tcp dport { 198.51.100.9 . 22 } ct state new accept"
    output_in(host, "nft", f"add chain ip filter other; add rule ip filter other {only_for_nft}")

    inside(host, iptables.withdraw)

    assert "RINGIPAM" not in output_in(host, "nft", "list", "ruleset")
