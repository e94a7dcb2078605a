"""Counts the instructions of an allocation over TCP with a tenant's token, and with a token of a file.

    python -m benchmarks.features.tenants [--json]

One daemon has 1,000 shared tokens, 100 tenants, a token file and the audit log. The method is that of benchmarks.cost.
"""

import argparse
import json
import select
import socket
import sys
from collections.abc import Generator, Iterator
from functools import partial
from pathlib import Path
from typing import Any

from benchmarks.counting import RANGE, SAMPLES, WARM_UP, Idle, Instructions, exchanged, holder, stop_clocks

TOKENS, TENANTS = 1_000, 100
FILE_TOKEN = "a-token-of-the-benchmark"
OF_TENANT = "tenant's token"
OF_FILE = "token file"
OF_FILE_IN_POOL = "token file, naming a pool"
COUNT = "count"
"""The first argument of the process that counts."""


def request(line: str, body: dict[str, Any], token: str = FILE_TOKEN) -> bytes:
    text = json.dumps(body)
    headers = f"Host: localhost\r\nAuthorization: Bearer {token}\r\nContent-Length: {len(text)}\r\n"
    return f"{line} HTTP/1.1\r\n{headers}\r\n{text}".encode()


def filled(sock: socket.socket, instructions: Instructions) -> Generator[None, None, str]:
    """Make the tenants and their tokens. Returns the last token."""
    pools = {f"p{number}": {"cidr": f"240.8.{number}.0/24"} for number in range(TENANTS)}
    plan = {"pool": pools, "tenant": {f"t{number}": {"pools": [f"p{number}"]} for number in range(TENANTS)}}
    yield from exchanged(instructions, sock, request("POST /v1/prime", {}))
    response = yield from exchanged(instructions, sock, request("PUT /v1/plan", {"plan": plan}))
    for number in range(TOKENS):
        wanted = {"name": "bench", "role": "allocate", "tenant": f"t{number % TENANTS}", "expires_in_s": 86_400}
        response = yield from exchanged(instructions, sock, request("POST /v1/tokens", wanted))
    return str(json.loads(response.partition(b"\r\n\r\n")[2])["token"])


def client(path: Path, port: int, instructions: Instructions) -> Iterator[None]:
    while not path.exists():
        yield
    with socket.create_connection(("127.0.0.1", port)) as sock:
        token = yield from filled(sock, instructions)
        in_pool = {"pool": "p98"}
        kinds: list[tuple[str, str, dict[str, str]]]
        kinds = [(OF_TENANT, token, {}), (OF_FILE, FILE_TOKEN, {}), (OF_FILE_IN_POOL, FILE_TOKEN, in_pool)]
        for number in range(WARM_UP + SAMPLES):
            for at, (kind, shown, fields) in enumerate(kinds):
                sent = request("POST /v1/leases", {"id": holder(str(at), number), **fields}, shown)
                yield from exchanged(instructions, sock, sent, kind if number >= WARM_UP else "")
    instructions.report()


def count(directory: Path) -> None:
    stop_clocks()
    instructions = Instructions()
    from ringipam import Config, daemon

    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    (token_file := directory / "token").touch(0o600)
    token_file.write_text(FILE_TOKEN)
    apart: dict[str, Any] = {"routes": "off", "watch": "none", "docker_plugin": "none", "docker_api": "none"}
    http: dict[str, Any] = {"http": f"127.0.0.1:{port}", "http_token_file": token_file, "http_shared_tokens": True}
    config = Config(
        RANGE, name="bench", listen="127.0.0.1:0", data_dir=directory / "data", socket=directory / "s", **apart, **http
    )
    vars(select)["epoll"] = partial(Idle, client(config.socket, port, instructions))
    daemon.run(config, lambda: config)


def measure() -> dict[str, int]:
    """Return the instructions of each kind of allocation."""
    from benchmarks.cost import counted_by  # here, as `count` must stop the clocks before ringipam is imported
    from benchmarks.worker import ROOT

    return {
        kind: sum(count for function, count in functions.items() if not function.startswith("benchmarks/"))
        for kind, functions in counted_by(Path(__file__), COUNT, ROOT).items()
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--json", action="store_true", help="machine-readable")
    options = parser.parse_args()
    found = measure()
    if options.json:
        print(json.dumps(found, indent=1))
        return
    print("| allocation over TCP | instructions | the tenant's takes |\n|---|---|---|")
    for kind, instructions in found.items():
        print(f"| {kind} | {instructions:,} | {found[OF_TENANT] / instructions:.2f} times as many |")


if __name__ == "__main__":
    if sys.argv[1:2] == [COUNT]:
        count(Path(sys.argv[2]))
    else:
        main()
