"""Lease numbers for tests of what CNI leaves behind."""

import trio
from calling import Host

from ringipam.model.lease import Lease


async def next_lease(cni: Host) -> Lease:
    """Let the plugin look after DELs until there is a lease."""
    with trio.fail_after(20):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cni.plugin.leftovers.run)
            while not (leases := await cni.leases()):
                await trio.sleep(0.02)
            nursery.cancel_scope.cancel()
    return leases[0]
