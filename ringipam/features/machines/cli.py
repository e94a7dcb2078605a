"""The command `machine`: add, address, attach, detach, list and remove machines."""

from argparse import Namespace
from collections.abc import Callable
from functools import partial
from typing import Any

from ringipam.model.lease import with_helpers
from ringipam.model.mac import check_mac
from ringipam.terminal.arguments import (
    DAEMON,
    IF_NEEDED,
    TIMEOUT,
    Commands,
    add_command,
    add_group,
    argument,
    client,
    free_text,
    view,
    watching,
)
from ringipam.terminal.output import (
    print_change,
    print_rows,
    warn,
)


def add_commands(commands: Commands) -> None:
    about = "machines, which keep their addresses until they are removed"
    actions = add_group(commands, "machine", about, "add|address|attach|detach|list|remove")
    name = argument("machine", "NAME")
    address = argument("address", "ADDRESS")
    mac = argument("--mac", about="of the interface from which it boots", required=True)
    about = "add a machine, or change its MAC address once the old hardware is off"
    add_command(
        actions,
        "add",
        about,
        _add,
        name,
        mac,
        argument("--description", "TEXT", "a note for people", type=free_text),
        *DAEMON,
    )
    add_command(
        actions,
        "address",
        "give a machine an address; asking again returns the same one",
        _address,
        name,
        argument("--mac", about="another interface, real or virtual; it need not be known"),
        argument("--pool", "POOL", "the pool of the address", required=True),
        TIMEOUT,
        *DAEMON,
    )
    add_command(actions, "attach", "note that a machine uses the address of a user", _attach, name, address, *DAEMON)
    add_command(actions, "detach", "undo attach", partial(_attach, on=False), name, address, IF_NEEDED, *DAEMON)
    add_command(actions, "list", "list all machines with their addresses", view("machines", _list), *DAEMON)
    about = "release the addresses of a machine, and forget it"
    add_command(actions, "remove", about, _remove, name, IF_NEEDED, *DAEMON)


def _watching(options: Namespace) -> Callable[[], bool]:
    daemon = client(options)
    return watching(options, lambda: daemon.machines(options.machine)["machines"])


def _add(options: Namespace) -> None:
    daemon = client(options)
    has_changed = _watching(options)
    former = {lease.mac for lease in with_helpers(daemon.lookup(f"machine:{options.machine}"))}
    daemon.add_machine(options.machine, options.mac, options.description)
    print_change(options, {}, changed=has_changed())
    for mac in filter(None, former - {check_mac(options.mac)}):
        warn(f"the old hardware of {options.machine} ({mac}) must be off: the new one gets its addresses")


def _address(options: Namespace) -> None:
    has_changed = _watching(options)
    lease, unreached = client(options).machine_address(options.machine, options.pool, options.mac, options.timeout)
    print_change(options, lease.as_json() | {"unreached": unreached}, lease.interface, changed=has_changed())
    if unreached:
        warn(f"{', '.join(unreached)} cannot be reached, and will offer the address by DHCP when it is back")


def _attach(options: Namespace, on: bool = True) -> None:
    has_changed = _watching(options)
    client(options).attach(options.machine, options.address, on)
    print_change(options, {}, changed=has_changed())


def _remove(options: Namespace) -> None:
    client(options).remove_machine(options.machine)
    print_change(options, {}, changed=True)


def _list(report: dict[str, Any]) -> None:
    """One line for each interface."""
    rows = []
    for machine in report["machines"]:
        first, *others = machine["interfaces"]
        notes = " ".join(machine["floating"]), machine["description"]
        rows.append((machine["machine"], first["mac"], " ".join(first["addresses"]), *notes))
        rows += [
            (machine["machine"], interface["mac"], " ".join(interface["addresses"]), "", "") for interface in others
        ]
    titles = "MACHINE", "MAC", "ADDRESSES", "ALSO USES", "DESCRIPTION"
    print_rows(titles, rows, "no machines: `ringipam machine add` adds one", optional=1)
