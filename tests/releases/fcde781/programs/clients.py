"""Uses the daemon of `ringipam.toml` with both clients."""

import asyncio
import tomllib

from ringipam import AsyncClient, Client, InUseError, Lease, NoSpaceError, NotFoundError, OutOfRangeError, RequestError

MINE = {"runtime": "mine"}


def use(client: Client) -> None:
    client.prime(timeout=10)
    first = client.allocate("web", labels=MINE)
    assert isinstance(first, Lease)
    assert (first.interface, first.class_, first.host) == ("10.32.0.2/16", "container", "host1")
    assert client.allocate("web", None, 30.0, MINE, "container") == first
    pair = client.allocate_all("db", ["10.32.0.0/16", "fd00:32::/64"], labels=MINE)
    assert [lease.interface for lease in pair] == ["10.32.0.3/16", "fd00:32::2/64"]
    claimed = client.claim("printer", "10.32.0.9/16", labels=MINE)
    assert claimed.class_ == "static"
    for wrong, address in (InUseError, "10.32.0.9/16"), (OutOfRangeError, "10.99.0.9/16"):
        try:
            client.claim("other", address, 5)
        except wrong as error:
            assert error.code in ("in_use", "out_of_range")
        else:
            raise AssertionError(address)

    status = client.status()
    assert {one["range"] for one in status["ranges"]} >= {"10.32.0.0/12", "fd00:32::/48"}
    assert (status["state"], status["serving"], status["leases"]) == ("ready", True, 4)
    assert client.ring()["tokens"]
    assert client.peers()["peers"] == client.conflicts()["conflicts"] == []
    assert client.history(first.address)["history"]
    assert client.why("10.32.0.2")["leases"][0]["id"] == "web"
    assert client.overview(by="class")["rows"]
    assert client.machines()["machines"] == []

    assert client.reconcile([], older_than=0, labels=MINE, dry_run=True)
    assert {lease.id for lease in client.reconcile(["db"], older_than=0, labels=MINE)} == {"web"}
    assert [lease.lease for lease in client.release("printer", lease=claimed.lease)] == [claimed.lease]
    assert len(client.release("db")) == 2
    try:
        client.release("db")
    except NotFoundError as error:
        assert isinstance(error, RequestError)
    assert client.leases() == []


def plan(client: Client) -> None:
    with open("plan.toml", "rb") as file:
        wanted = tomllib.load(file)
    version = client.plan()["version"]
    assert client.apply(wanted, dry_run=True)["changes"]
    assert client.apply(wanted, based_on=version)["changes"]
    assert client.plan()["plan"] == wanted
    assert {area["pool"] for area in client.usage()["usage"]} >= {"pods", "printers"}
    assert {group["group"] for group in client.groups()["groups"]} == {"web", "mail"}

    assert client.allocate("pod", pool="pods").interface == "10.40.0.4/16"
    assert client.allocate("net", pool="pods", block=28).class_ == "block"
    for pool in "public", "printers":
        try:
            client.allocate("pod", pool=pool, timeout=1)
        except (RequestError, NoSpaceError):
            continue
        raise AssertionError(pool)
    client.release("pod")
    client.release("net")
    client.remove_network("apart")
    client.apply({})


def take_over(client: Client) -> None:
    assert client.import_obstacles()["has_others"] is False
    nas = {"machine": "nas", "mac": "02:00:5e:10:00:03", "description": "in the cellar"}
    scanner = {"id": "scanner", "address": "10.32.0.40/16", "labels": {"description": "second floor"}}
    client.import_batch(machines=[nas], claims=[scanner])
    (lease,) = client.lookup("scanner")
    assert lease.description == "second floor"
    client.keep_batch(leases=[{"address": "10.32.0.40", "lease": lease.lease}])

    assert [host["state"] for host in client.hosts()["hosts"]] == ["up"]
    assert [hit["id"] for hit in client.find("FLOOR")["leases"]] == ["scanner"]
    assert sum(cell.get("leased", 0) for cell in client.address_map("10.32.0.0/24")["cells"]) == 1

    client.undo_batch(leases=[{"id": "scanner", "lease": lease.lease}], machines=["nas"])
    assert client.leases() == client.machines()["machines"] == []


def share(client: Client) -> None:
    client.apply({"pool": {"acme": {"cidr": "10.43.2.0/24"}}, "tenant": {"acme": {"pools": ["acme"]}}})
    token = client.add_token("deploy", "allocate", tenant="acme", expires_in=3600)
    assert token["id"] in token["token"]
    assert [(found["name"], found["expired"]) for found in client.tokens()["tokens"]] == [("deploy", False)]
    assert client.revoke_token(token["id"])["id"] == token["id"]
    assert "add_token" in {line["operation"] for line in client.audit(since=3600)["lines"]}

    assert client.add_names("db", "db-[0-9]{2}", "acme")["names"] == 99
    assert client.lease_name("db", "first")["name"] == "db-01"
    assert client.claim_name("db-42", "second")["lease"]["address"] == "10.43.2.42"
    assert [found["name"] for found in client.leased_names("db")["names"]] == ["db-01", "db-42"]
    client.release("first")
    client.release("second")
    assert client.remove_names("db")["set"] == "db"
    assert client.kept()["kept"] == client.dns_names()["records"] == []
    client.apply({})


def move_out(client: Client) -> None:
    client.add_range("10.49.0.0/24")
    lease = client.allocate("old", "10.49.0.0/24")
    assert client.drain_range("10.49.0.0/24")["state"] == "draining"
    assert [left["id"] for left in client.left_in_range("10.49.0.0/24")["leases"]] == ["old"]
    client.release(lease)
    assert client.retire_range("10.49.0.0/24")["state"] == "retired"
    assert client.restore_range("10.49.0.0/24")["state"] == "in use"


def keep_apart(client: Client) -> None:
    made = client.create_network("staging", size=24)
    assert (made["changed"], made["network"]["pools"]) == (True, ["staging"])
    assert [network["name"] for network in client.networks()["networks"]] == ["staging"]
    assert client.remove_network("staging")["changed"]
    both = client.create_network("both", size=24, ipv6=True)["network"]
    assert both["pools"] == ["both", "both.v6"]
    try:
        client.create_network("both", size=26)
    except InUseError as error:
        assert error.details["subnets"] == both["subnets"]
    else:
        raise AssertionError("a network has two sizes")
    assert client.remove_network("both")["changed"]
    assert client.tunnels()["state"] == "off"
    assert client.switch_tunnels("off")["changed"] is False


def configure_a_guest(client: Client) -> None:
    client.apply({"pool": {"vms": {"cidr": "10.43.8.0/24", "gateway": "10.43.8.1", "dns": ["10.9.0.53"]}}})
    lease = client.allocate("vm1", pool="vms", labels=MINE)
    settings = client.guest(lease)
    assert (settings["gateway"], settings["name_servers"]) == ("10.43.8.1", ["10.9.0.53"])
    assert client.leases(match="vm*", pool="vms", labels=MINE) == [lease]
    assert {event["level"] for event in client.events(follow=False)} >= {"info"}
    client.release(lease)
    client.apply({})


def scale_in(client: Client) -> None:
    assert client.keep_only(lambda: ["host1"])["would_remove"] == []
    result = client.keep_only(lambda: ["HOST1.example.org"], off=True)
    assert (result["removed"], result["waiting"]) == ([], [])


async def use_many() -> None:
    async with AsyncClient() as client:
        leases = await asyncio.gather(*(client.allocate(f"c{number}") for number in range(20)))
        assert len({lease.address for lease in leases}) == 20
        assert len(await client.leases(cluster=True)) == 20
        await asyncio.gather(*(client.release(f"c{number}") for number in range(20)))


if __name__ == "__main__":
    with Client() as client:
        use(client)
        plan(client)
        take_over(client)
        share(client)
        move_out(client)
        keep_apart(client)
        scale_in(client)
    with Client(timeout=20) as client:
        configure_a_guest(client)
    asyncio.run(use_many())
