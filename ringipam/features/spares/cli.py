"""The commands about spare addresses: `addresses`, `use` and `responder`."""

__lazy_modules__ = ["ringipam.kernel.echo", "trio"]

from argparse import Namespace

import trio

from ringipam.errors import RequestError
from ringipam.features.spares.requests import ShowSpares
from ringipam.kernel.echo import answer_requests
from ringipam.model.lease import MARKED
from ringipam.terminal import progress
from ringipam.terminal.arguments import (
    DAEMON,
    Commands,
    add_command,
    argument,
    client,
    flag,
    watching,
)
from ringipam.terminal.output import (
    print_change,
    print_json,
    print_table,
)


def add_commands(commands: Commands) -> None:
    add_command(commands, "addresses", "show the spare addresses of this host, and who uses them", _addresses, *DAEMON)
    about = "mark a spare address as used, so that this host keeps it"
    add_command(commands, "use", about, _use, argument("address", "ADDRESS"), flag("--off", "end that"), *DAEMON)
    add_command(
        commands,
        "responder",
        "answer hosts that test their spare addresses",
        _responder,
        argument("--host", "ADDRESS", "answer only at this address (0.0.0.0)", default="0.0.0.0"),
        argument("--port", about="of UDP (7018)", type=int, default=7018),
    )


def _addresses(options: Namespace) -> None:
    report = client(options).perform(ShowSpares)
    if options.json:
        print_json(report)
    elif not report["addresses"]:
        print("no spare addresses: they come some seconds after `ringipam apply` of a pool with `standby`")
    else:
        rows = []
        for spare in report["addresses"]:
            used_by = "; ".join(filter(None, (" ".join(spare["used_by"]), spare["problem"])))
            rows.append((spare["address"], spare["pool"], spare["state"], spare["since"], used_by))
        print_table(("ADDRESS", "POOL", "STATE", "SINCE", "USED BY"), rows)


def _use(options: Namespace) -> None:
    def marks() -> object:
        return [lease["labels"].get(MARKED) for lease in daemon.why(options.address)["leases"]]

    daemon = client(options)
    has_changed = watching(options, marks)
    daemon.use(options.address, not options.off)
    kept = "is kept only while a process uses it" if options.off else "stays on this host"
    print_change(options, {}, f"{options.address} {kept}", changed=has_changed())


def _responder(options: Namespace) -> None:
    progress.hide()
    print(f"answering at {options.host} port {options.port}", flush=True)
    try:
        trio.run(answer_requests, options.host, options.port)
    except OSError as error:
        raise RequestError(f"cannot answer at {options.host} port {options.port}: {error.strerror}") from None
