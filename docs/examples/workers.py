"""Runs workers under asyncio, each with an address of its own for as long as it works.

$ python workers.py 20
"""

import asyncio
import sys
import uuid

from ringipam import AsyncClient, RingIpamError


async def worker(client: AsyncClient) -> None:
    name = f"worker-{uuid.uuid4()}"
    lease = await client.allocate(name)
    try:
        print(name, lease.interface)
        await asyncio.sleep(0.1)  # the work
    finally:
        await client.release(name, lease=lease.lease)


async def main(count: int) -> None:
    async with AsyncClient() as client, asyncio.TaskGroup() as tasks:
        for _ in range(count):
            tasks.create_task(worker(client))


if __name__ == "__main__":
    try:
        asyncio.run(main(int(sys.argv[1]) if sys.argv[1:] else 3))
    except* RingIpamError as errors:
        sys.exit(f"workers: {errors.exceptions[0]}")
