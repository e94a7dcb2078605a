"""A node and both clients take what a Python programmer would pass, and the examples of the manual run."""

import inspect
import pickle
import re
import subprocess
import sys
import tomllib
from annotationlib import Format
from contextlib import asynccontextmanager
from ipaddress import ip_address, ip_interface, ip_network
from pathlib import Path
from uuid import UUID

import pytest
from msgspec import convert
from msgspec.structs import replace
from process import Daemon

import ringipam
from ringipam import ArgumentTypeError, AsyncClient, Client, Config, NotFoundError, RequestError, open_node, results

pytestmark = pytest.mark.long


ROOT = Path(__file__).parents[2]


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    daemon = Daemon(tmp_path_factory.mktemp("library"))
    try:
        daemon.start().close()
        yield daemon
    finally:
        daemon.kill()


class Awaitable:
    """The blocking client, for tests that await."""

    def __init__(self, client):
        self._client = client

    def __getattr__(self, name):
        async def call(*arguments, **named):
            return getattr(self._client, name)(*arguments, **named)

        return call


@asynccontextmanager
async def blocking(socket):
    with Client(socket) as client:
        yield Awaitable(client)


@pytest.fixture(params=["Node", "Client", "AsyncClient"])
async def ipam(request, running, tmp_path):
    if request.param == "Node":
        opened = open_node(Config(ip_network("10.32.0.0/12"), data_dir=str(tmp_path), listen="127.0.0.1:0"))
    else:
        opened = {"Client": blocking, "AsyncClient": AsyncClient}[request.param](str(running.socket))
    async with opened as found:
        yield found
        for lease in await found.leases():
            await found.release(lease)


async def test_addresses_and_networks_can_be_objects(ipam):
    subnet = ip_network("10.32.5.0/24")

    lease = await ipam.allocate("a", subnet)
    both = await ipam.allocate_all("b", (one for one in [subnet, ip_network("10.32.6.0/24")]))
    claimed = await ipam.claim("c", ip_interface("10.32.7.9/24"))
    bare = await ipam.claim(UUID(int=1), ip_address("10.33.0.9"), labels={"via": ip_address("10.33.0.1")})

    assert [one.subnet for one in (lease, both[0])] == [subnet, subnet]
    assert (claimed.interface, bare.interface, bare.labels["via"]) == ("10.32.7.9/24", "10.33.0.9/12", "10.33.0.1")
    assert (await ipam.why(lease.address))["leases"][0]["id"] == "a"
    assert await ipam.release("a", lease.address) == [lease]
    changes = (await ipam.apply({"pool": {"web": {"cidr": ip_network("10.32.9.0/24")}}}, dry_run=True))["changes"]
    assert changes[0]["after"] == {"cidr": "10.32.9.0/24"}
    with pytest.raises(RequestError, match="nothing is in doubt there"):
        await ipam.resolve(subnet)


@pytest.mark.parametrize("how", [lambda ipam, one: ipam.release(one), lambda ipam, one: ipam.release("a", lease=one)])
async def test_a_lease_releases_only_itself(ipam, how):
    first, other = await ipam.allocate("a"), await ipam.allocate("a", "10.32.5.0/24")

    assert await how(ipam, first) == [first]
    again = await ipam.claim("a", first.interface)
    with pytest.raises(NotFoundError):
        await how(ipam, first)

    assert {*await ipam.lookup("a")} == {other, again}


async def test_a_lease_that_stays_is_never_reported_as_not_found(ipam):
    lease = await ipam.allocate("a")
    elsewhere = replace(lease, lease="1KDVDNHABH13KHJ4", host="host9")

    for call, words in (
        (lambda: ipam.release("b", lease=lease), "a lease of a, not of b"),
        (lambda: ipam.release(elsewhere), "leased on host9: release it there"),
        (lambda: ipam.release(lease, lease.address), "only itself"),
    ):
        with pytest.raises(RequestError, match=words) as raised:
            await call()
        assert not isinstance(raised.value, NotFoundError)

    assert await ipam.lookup("a") == [lease]


async def test_keep_only_takes_a_coroutine_function_only_in_an_event_loop(ipam):
    name = (await ipam.status())["peer"]["name"]

    async def list_machines():
        return [name]

    nothing = {"removed": [], "would_remove": [], "waiting": [], "running": [], "reason": ""}
    assert await ipam.keep_only(lambda: {name: "running"}.keys(), off=True) == nothing
    if isinstance(ipam, Awaitable):
        with pytest.raises(ArgumentTypeError, match="needs `AsyncClient`"):
            await ipam.keep_only(list_machines, off=True)
    else:
        assert await ipam.keep_only(list_machines, off=True) == nothing


async def test_a_wrong_type_is_named_and_changes_nothing(ipam):
    lease = await ipam.allocate("a")

    for call, message in (
        (lambda: ipam.allocate(5), "id must be text, not int"),
        (lambda: ipam.allocate(None), "id must be text, not None"),
        (lambda: ipam.allocate(b"b"), "id must be text, not bytes"),
        (lambda: ipam.allocate("b", 24), "subnet must be text, not int"),
        (lambda: ipam.allocate("b", timeout="5"), "timeout must be a number, not str"),
        (lambda: ipam.allocate("b", block="24"), "block must be a whole number, not str"),
        (lambda: ipam.allocate("b", labels=["x"]), "labels must be a dictionary, not list"),
        (lambda: ipam.allocate("b", labels={"port": 80}), "each value of labels must be text, not int"),
        (lambda: ipam.allocate_all("b", "10.32.5.0/24"), "subnets must be a list, not str"),
        (lambda: ipam.allocate_all("b", ip_network("10.32.5.0/24")), "subnets must be a list, not IPv4Network"),
        (lambda: ipam.claim("b", 5), "interface must be text, not int"),
        (lambda: ipam.lookup(None), "id must be text, not None"),
        (lambda: ipam.lookup(lease), "id must be text, not Lease"),
        (lambda: ipam.release("a", lease=5), "lease must be a Lease or its number, not int"),
        (lambda: ipam.release("a", lease=lease.address), "lease must be a Lease or its number, not IPv4Address"),
        (lambda: ipam.release(lease.address), "id must be a Lease or the id of its holder, not IPv4Address"),
        (lambda: ipam.allocate(ValueError("b")), "id must be text, not ValueError"),
        (lambda: ipam.release("a", lease), "address must be text, not Lease"),
        (lambda: ipam.reconcile("a"), "live_ids must be a list, not str"),
        (lambda: ipam.reconcile([lease], 0), "each of live_ids must be text, not Lease"),
        (lambda: ipam.reconcile([], "0"), "older_than must be a number, not str"),
        (lambda: ipam.remove_peers(["host2"]), "each of peers must be text, not list"),
        (lambda: ipam.remove_peers("host2", off="no"), "off must be True or False, not str"),
        (lambda: ipam.why(None), "address must be text, not None"),
        (lambda: ipam.apply("plan.toml"), "plan must be a dictionary, not str"),
    ):
        with pytest.raises(ArgumentTypeError) as raised:
            await call()
        assert str(raised.value) == message

    assert issubclass(ArgumentTypeError, RequestError)
    assert issubclass(ArgumentTypeError, TypeError)
    assert await ipam.leases() == [lease]


async def test_results_and_errors_can_be_pickled(ipam):
    lease = await ipam.allocate("a", labels={"k": "v"})
    with pytest.raises(ringipam.InUseError) as raised:
        await ipam.claim("b", lease.interface)

    for result in (lease, await ipam.leases(), await ipam.status(), await ipam.why(lease.address)):
        assert pickle.loads(pickle.dumps(result)) == result
    error = pickle.loads(pickle.dumps(raised.value))
    assert (type(error), str(error), error.details) == (ringipam.InUseError, str(raised.value), raised.value.details)
    assert error.details["holder"]["id"] == "a"


async def test_results_have_the_keys_and_types_that_they_declare(ipam):
    lease = await ipam.allocate("a")
    for name in ("status", "ring", "peers", "conflicts", "usage", "overview", "plan", "why", "history"):
        found = await getattr(ipam, name)(*[lease.address] * (name in ("why", "history")))
        shape = inspect.signature(getattr(Client, name), annotation_format=Format.STRING)
        declared = shape.return_annotation.removeprefix("results.")
        assert convert(found, getattr(results, declared)) == found, name


def test_a_client_that_was_used_can_be_passed_to_another_process(running):
    with Client(running.socket) as client:
        status = client.status()
        with pickle.loads(pickle.dumps(client)) as copy:
            assert copy.status()["peer"] == status["peer"]


def test_a_configuration_takes_objects_and_paths_as_text(tmp_path):
    plain = Config(("10.32.0.0/12",), "10.32.1.0/24", data_dir=tmp_path, exclude=("10.32.0.9",), peers=("10.0.0.2",))

    assert plain == Config(
        ip_network("10.32.0.0/12"),
        ip_network("10.32.1.0/24"),
        data_dir=str(tmp_path),
        exclude=[ip_address("10.32.0.9")],
        peers=ip_address("10.0.0.2"),
    )
    assert pickle.loads(pickle.dumps(plain)) == plain
    for wrong in ({"data_dir": 5}, {"data_dir": None}, {"copies": "2"}, {"insecure": "no"}, {"peers": 5}, {"name": 5}):
        with pytest.raises(ArgumentTypeError, match=f"^{next(iter(wrong))} must be "):
            Config("10.32.0.0/12", **wrong)


@pytest.fixture
def with_the_plan_of_the_manual(running):
    (plan,) = re.findall(r"```toml\n(.*?)```", (ROOT / "docs/library.md").read_text(), re.DOTALL)
    with Client(running.socket) as client:
        client.prime()
        client.apply(tomllib.loads(plan))
        yield
        client.apply({})


@pytest.mark.usefixtures("with_the_plan_of_the_manual")
@pytest.mark.parametrize(("page", "count"), [("README.md", 2), ("docs/library.md", 6)])
def test_the_examples_print_what_their_comments_say(page, count, running, tmp_path, monkeypatch):
    monkeypatch.setenv("RINGIPAM_SOCKET", str(running.socket))
    programs = re.findall(r"```python\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)
    assert len(programs) == count

    for program in programs:
        command = [sys.executable, "-W", "error", "-c", program]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False, timeout=60)

        assert (done.returncode, done.stderr) == (0, "")
        assert done.stdout.splitlines() == re.findall(r"print\(.*\)  # (.*)", program)
