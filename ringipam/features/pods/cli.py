"""The commands `kept list` and `kept forget`."""

from argparse import Namespace

from ringipam.terminal.arguments import DAEMON, IF_NEEDED, Commands, add_command, add_group, argument, client
from ringipam.terminal.output import print_change, print_json, print_rows

FORGET = "No lease ends: a running pod keeps its address until it stops, and gets another one at its next start."


def add_commands(commands: Commands) -> None:
    actions = add_group(commands, "kept", "show or give up the addresses that are kept for pods", "list|forget")
    add_command(actions, "list", "show the addresses that are kept for pods, on all hosts", _list, *DAEMON)
    service = argument("service", "SERVICE", "NAMESPACE/NAME of a pod, or the name of a Podman container")
    add_command(
        actions, "forget", "stop keeping the addresses of a pod", _forget, service, IF_NEEDED, *DAEMON, epilog=FORGET
    )


def _list(options: Namespace) -> None:
    report = client(options).kept()
    if options.json:
        print_json(report)
        return
    rows = []
    for kept in report["kept"]:
        if kept["until"]:
            state = f"idle, kept until {kept['until']}"
        else:
            state = f"in use on {kept['host'] or 'an unknown host'}"
        rows.append((kept["service"], kept["address"], kept["network"], kept["interface"], state))
    print_rows(("SERVICE", "ADDRESS", "NETWORK", "INTERFACE", "STATE"), rows, "no addresses are kept")


def _forget(options: Namespace) -> None:
    report = client(options).forget_kept(options.service)
    lines = [f"{kept['address']} is no longer kept for {kept['service']}" for kept in report["kept"]]
    print_change(options, report, *lines, changed=True)
