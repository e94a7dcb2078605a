"""Uses the daemon of `ringipam.toml` with types and objects of `ipaddress`. It passes `mypy --strict`."""

import asyncio
import pickle
from ipaddress import ip_address, ip_network
from typing import Literal

from ringipam import ArgumentTypeError, AsyncClient, Client, ForbiddenError, InUseError, Lease, RingIpamError
from ringipam.results import KeptDict, LeasedNamesDict, SharedTokenDict, StatusDict, UsageDict


def count(status: StatusDict) -> int:
    return status["leases"]


def state_of(client: Client, whole: str) -> Literal["in use", "draining", "retired"]:
    return client.left_in_range(whole)["state"]


def use(client: Client) -> None:
    before = count(client.status())
    web: Lease = client.allocate("typed", ip_network("10.32.7.0/24"), labels={"runtime": "mine"})
    assert (web.address, web.subnet) == (ip_address("10.32.7.1"), ip_network("10.32.7.0/24"))
    assert count(client.status()) == before + 1
    assert client.why(web.address)["leases"][0]["id"] == "typed"
    assert pickle.loads(pickle.dumps(web)) == web
    try:
        client.claim("other", web.interface)
    except InUseError as error:
        copy: RingIpamError = pickle.loads(pickle.dumps(error))
        assert (type(copy), copy.message, copy.details) == (InUseError, error.message, error.details)
    else:
        raise AssertionError("two ids have one address")
    try:
        client.lookup(None)  # type: ignore[arg-type]
    except ArgumentTypeError as error:
        assert isinstance(error, TypeError)
    else:
        raise AssertionError("None is an id")
    assert state_of(client, "10.32.0.0/12") == "in use"
    assert ForbiddenError("no").code == "forbidden"
    assert client.release(web) == [web]


async def read(client: AsyncClient) -> None:
    async with client:
        usage: UsageDict = await client.usage()
        kept: KeptDict = await client.kept()
        names: LeasedNamesDict = await client.leased_names()
        tokens: list[SharedTokenDict] = (await client.tokens())["tokens"]
    assert usage["usage"]
    assert (kept["kept"], names["sets"], tokens) == ([], [], [])


if __name__ == "__main__":
    with Client() as client:
        use(client)
    asyncio.run(read(AsyncClient()))
