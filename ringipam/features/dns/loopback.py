"""Keeps the server's address on `lo`. NetworkManager, for one, deletes the addresses of other programs there."""

import trio

from ringipam.features.dns.sockets import ADDED
from ringipam.host import Host
from ringipam.host.upkeep import Problems, logger
from ringipam.kernel.addresses import AddressTable, put_on_loopback
from ringipam.kernel.netlink import ADDRESSES, Changes
from ringipam.model.address import address_text, parse_address

PAUSE_S = 1.0
"""Between two checks, so that a program that deletes the address again and again costs little."""


async def keep_address(host: Host) -> None:
    address = parse_address(host.config.dns_endpoint[0])
    if address not in ADDED:  # the address is the operator's
        return
    problems = Problems()
    host.warn_by(lambda: list(problems.values()))
    with Changes(ADDRESSES) as changes:
        while True:
            with problems.reporting("DNS address"):
                changes.any()
                _restore(host.table, address)
            await trio.sleep(PAUSE_S)
            if not problems:
                await trio.lowlevel.wait_readable(changes)


def _restore(table: AddressTable, address: int) -> None:
    if all(present.interface.address != address for present in table.read()):
        put_on_loopback(table.netlink, address)
        logger.info("put the DNS address %s on lo again, as another program has deleted it", address_text(address))
