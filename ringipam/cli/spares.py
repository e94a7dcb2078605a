"""The commands about spare addresses: `addresses`, `use` and `responder`."""

from __future__ import annotations

import argparse

from ringipam import calls
from ringipam.cli.arguments import Commands, add_command, add_json, add_socket, client
from ringipam.cli.output import print_json, print_table
from ringipam.errors import RequestError


def add_commands(commands: Commands[argparse.ArgumentParser]) -> None:
    shown = add_command(commands, "addresses", "show the spare addresses of this host, and who uses them", _addresses)
    use = add_command(commands, "use", "mark a spare address as used, so that this host keeps it", _use)
    use.add_argument("address", metavar="ADDRESS")
    use.add_argument("--off", action="store_true", help="end that")
    for parser in (shown, use):
        add_socket(parser)
        add_json(parser)
    responder = add_command(commands, "responder", "answer hosts that test their spare addresses", _responder)
    responder.add_argument("--host", metavar="ADDRESS", default="0.0.0.0", help="answer only at this address (0.0.0.0)")
    responder.add_argument("--port", type=int, default=7018, help="of UDP (7018)")


def _addresses(options: argparse.Namespace) -> None:
    found = client(options).perform(calls.SpareAddresses())
    if options.json:
        print_json(found)
    elif not found["addresses"]:
        print("no spare addresses: they come some seconds after `ringipam apply` of a pool with `standby`")
    else:
        rows = [
            (one["address"], one["pool"], one["state"], one["since"], " ".join(one["used_by"]) or one["problem"])
            for one in found["addresses"]
        ]
        print_table(("ADDRESS", "POOL", "STATE", "SINCE", "USED BY"), rows)


def _use(options: argparse.Namespace) -> None:
    client(options).use(options.address, not options.off)
    if options.json:
        print_json({})
    else:
        print(f"{options.address} {'is kept only while a process uses it' if options.off else 'stays on this host'}")


def _responder(options: argparse.Namespace) -> None:
    import trio

    from ringipam.kernel.echo import answer_requests

    print(f"answering at {options.host} port {options.port}", flush=True)
    try:
        trio.run(answer_requests, options.host, options.port)
    except OSError as error:
        raise RequestError(f"cannot answer at {options.host} port {options.port}: {error.strerror}") from None
