"""The commands `cni install`, `cni uninstall` and `unit`, which connect ringipam with runtimes and with systemd."""

__lazy_modules__ = [
    "ringipam.runtimes.cni.program.conflist",
    "ringipam.runtimes.cni.program.installation",
    "ringipam.runtimes.cni.program.obstacles",
]

from argparse import Namespace
from pathlib import Path

from ringipam.model.address import parse_subnet
from ringipam.model.cni_files import BIN_DIR, CONF_DIR
from ringipam.model.locations import default_data_dir, default_socket, socket_path
from ringipam.runtimes.cni.program.conflist import MTU
from ringipam.runtimes.cni.program.installation import carry_out, plan, uninstall
from ringipam.runtimes.cni.program.obstacles import obstacles
from ringipam.terminal.arguments import (
    JSON,
    Commands,
    add_command,
    add_group,
    argument,
    checked,
    flag,
)
from ringipam.terminal.output import (
    print_change,
    warn,
)
from ringipam.terminal.unit import unit_problem, unit_text

NAME = "ringipam"


def add_commands(commands: Commands) -> None:
    add_command(commands, "unit", "print a systemd unit that runs this installation's daemon", _unit)
    directories = [
        argument(name, "DIR", f"{text} ({path})", type=Path, default=path)
        for name, path, text in (
            ("--bin-dir", BIN_DIR, "the runtime's directory of plugins"),
            ("--conf-dir", CONF_DIR, "the runtime's directory of networks"),
            ("--cni-dir", default_data_dir() / "cni", "where the plugin stores releases while the daemon is down"),
        )
    ]
    actions = add_group(commands, "cni", "install or remove the CNI plugin", "install|uninstall")
    add_command(
        actions,
        "install",
        "install the CNI plugin, and a network that uses it",
        _install,
        *directories,
        argument("--socket", "PATH", "the unix socket of the daemon; also from RINGIPAM_SOCKET"),
        argument("--name", "NAME", f"the name of the network ({NAME})", default=NAME),
        argument(
            "--subnet",
            "CIDR",
            "the subnet of the network, once for each family (the daemon's default subnet)",
            action="append",
            default=[],
            type=checked(parse_subnet),
        ),
        argument(
            "--network",
            about="how containers are connected (routed, unless the daemon has --routes off)",
            choices=("routed", "bridge"),
        ),
        argument("--mtu", "BYTES", "the MTU of containers (that of the tunnels or the default route)", type=int),
        flag("--tunnels", "lower the MTU for tunnels, also if the daemon does not run or has none yet"),
        argument("--plugins-from", "DIR", "copy missing standard plugins from here; none is ever replaced", type=Path),
        flag("--no-masquerade", "containers keep their addresses towards the outside, which needs routes back"),
        flag("--by-namespace", "pods get the pools that the address plan names for their Kubernetes namespace"),
        flag("--in-container", "this runs in a container: do not look for the host's runtimes, programs and daemon"),
        flag("--no-conflist", "install only the plugin, no network"),
        flag("--force", "replace files that ringipam did not write"),
        flag("--dry-run", "only show what would be done"),
        JSON,
    )
    about = "remove the CNI plugin and its network; stop their containers first"
    add_command(actions, "uninstall", about, _uninstall, *directories[:2], JSON)


def _install(options: Namespace) -> None:
    socket = socket_path(options.socket) if options.socket is not None else default_socket()
    bin_dir = options.bin_dir.absolute()
    conf_dir = options.conf_dir.absolute()
    planned = plan(
        bin_dir,
        None if options.no_conflist else conf_dir,
        socket=socket,
        cni_dir=options.cni_dir,
        name=options.name,
        subnets=options.subnet,
        routed=None if options.network is None else options.network == "routed",
        mtu=options.mtu,
        for_tunnels=options.tunnels,
        masquerades=not options.no_masquerade,
        by_namespace=options.by_namespace,
        force=options.force,
        plugins_from=options.plugins_from,
    )
    if not options.dry_run:
        carry_out(planned)
    network = planned.network
    found = obstacles(planned, bin_dir, conf_dir, socket, in_container=options.in_container)
    files = {"program": planned.program, "conflist": planned.conflist}
    shown = {name: file and {"path": str(file.path), "done": file.done} for name, file in files.items()}
    settings = {"socket": str(socket), "cni_dir": str(options.cni_dir), "mtu": network and network.mtu}
    copied = {"plugins": [str(file.path) for file in planned.plugins]} if options.plugins_from else {}
    wrote = "would write" if options.dry_run else "wrote"
    touched = [file for file in (*planned.plugins, *files.values()) if file]
    lines = [f"{file.path} is up to date" if file.done == "same" else f"{wrote} {file.path}" for file in touched]
    if network and network.mtu != MTU:
        lines.append(f"containers get an MTU of {network.mtu}")
    print_change(
        options,
        {"dry_run": options.dry_run, **shown, **copied, **settings, "warnings": found},
        *lines,
        changed=not options.dry_run and any(file.done != "same" for file in touched),
    )
    if not options.json:
        for text in found:
            warn(f"warning: {text}")


def _uninstall(options: Namespace) -> None:
    removed, kept = uninstall(options.bin_dir.absolute(), options.conf_dir.absolute())
    lines = [*(f"removed {path}" for path in removed), *(f"kept: {path}" for path in kept)]
    found = {"removed": list(map(str, removed)), "kept": list(map(str, kept))}
    lines = lines or ["nothing to remove: the CNI plugin is not in these directories"]
    print_change(options, found, *lines, changed=bool(removed))


def _unit(options: Namespace) -> None:
    print(unit_text(), end="")
    if problem := unit_problem():
        warn(f"warning: {problem}")
