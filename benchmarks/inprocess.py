"""A load generator with a node in the same process: python -m benchmarks.inprocess DIRECTORY IPRANGE FILLED

Its first message reports how long it took from opening the node to the end of the first allocation.
"""

import json
import sys
import time
from pathlib import Path

import trio

from benchmarks.filling import NAME
from benchmarks.load import Load
from benchmarks.verbs import phase
from benchmarks.worker import say
from ringipam import Config, open_node
from ringipam.model.address import parse_cidr


async def main(directory: str, iprange: str, filled: str) -> None:
    whole = parse_cidr(iprange)
    load = Load("inside", int(filled), whole.range.end - 1, whole.prefix_len, whole.family)
    begin = time.perf_counter()
    async with open_node(Config(iprange, name=NAME, data_dir=Path(directory), listen="127.0.0.1:0")) as node:
        await node.allocate("first")
        first_ms = (time.perf_counter() - begin) * 1e3
        await node.release("first")
        say({"first_ms": first_ms})
        while line := await trio.to_thread.run_sync(sys.stdin.readline):
            say(await phase(node, load, json.loads(line)))


if __name__ == "__main__":
    trio.run(main, sys.argv[1], sys.argv[2], sys.argv[3])
