"""The command `machine`: add, address, attach, detach, list and remove machines."""

from __future__ import annotations

import argparse
import sys

from ringipam.cli.arguments import Commands, Parser, add_command, add_json, add_socket, add_timeout, client
from ringipam.cli.output import print_json, print_table


def add_commands(commands: Commands[argparse.ArgumentParser]) -> None:
    about = "machines, which keep their addresses until they are removed"
    machine = commands.add_parser("machine", help=about, description=about)
    actions = machine.add_subparsers(
        metavar="add|address|attach|detach|list|remove", required=True, parser_class=Parser, prog="ringipam machine"
    )
    add = add_command(actions, "add", "add a machine, or change its MAC address once the old hardware is off", _add)
    address = add_command(actions, "address", "allocate an address for a machine; repeated, it is the same", _address)
    attach = add_command(actions, "attach", "note that a machine uses the address of a user", _attach)
    detach = add_command(actions, "detach", "end that", _attach)
    show = add_command(actions, "list", "list all machines with their addresses", _list)
    remove = add_command(actions, "remove", "release the addresses of a machine, and forget it", _remove)
    for parser in (add, address, attach, detach, remove):
        parser.add_argument("machine", metavar="NAME")
    add.add_argument("--mac", required=True, help="of the interface from which it boots")
    address.add_argument("--mac", help="another interface, real or virtual; it need not be known")
    address.add_argument("--pool", required=True, metavar="POOL")
    add_timeout(address)
    for parser, on in ((attach, True), (detach, False)):
        parser.add_argument("address", metavar="ADDRESS")
        parser.set_defaults(on=on)
    for parser in (add, address, attach, detach, show, remove):
        add_socket(parser)
        add_json(parser)


def _add(options: argparse.Namespace) -> None:
    daemon = client(options)
    former = {lease.mac for lease in daemon.lookup(f"machine:{options.machine}")}
    daemon.add_machine(options.machine, options.mac)
    _done(options)
    for mac in filter(None, former - {options.mac.lower()}):
        text = f"the old hardware of {options.machine} ({mac}) must be off: the new one gets its addresses"
        print(f"ringipam: {text}", file=sys.stderr)


def _address(options: argparse.Namespace) -> None:
    lease, unreached = client(options).machine_address(options.machine, options.pool, options.mac, options.timeout)
    if options.json:
        print_json(lease.as_json() | {"unreached": unreached})
    else:
        print(lease.interface)
    if unreached:
        text = f"ringipam: {', '.join(unreached)} cannot be reached, and will offer the address by DHCP when it is back"
        print(text, file=sys.stderr)


def _attach(options: argparse.Namespace) -> None:
    client(options).attach(options.machine, options.address, options.on)
    _done(options)


def _remove(options: argparse.Namespace) -> None:
    client(options).remove_machine(options.machine)
    _done(options)


def _list(options: argparse.Namespace) -> None:
    found = client(options).machines()
    if options.json:
        print_json(found)
    elif not found["machines"]:
        print("no machines: `ringipam machine add` adds one")
    else:
        rows = [
            (one["machine"], one["mac"], " ".join(one["addresses"]), " ".join(one["floating"]))
            for one in found["machines"]
        ]
        print_table(("MACHINE", "MAC", "ADDRESSES", "ALSO USES"), rows)


def _done(options: argparse.Namespace) -> None:
    if options.json:
        print_json({})
