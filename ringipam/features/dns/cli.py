"""The commands `dns list`, `dns connect-docker` and `dns disconnect-docker`."""

__lazy_modules__ = ["ringipam.features.dns.bridge", "ringipam.results"]

from argparse import Namespace

from ringipam.errors import RequestError
from ringipam.features.dns.bridge import connect, disconnect, restore_file
from ringipam.results import DnsRecordDict
from ringipam.terminal.arguments import (
    DAEMON,
    IF_NEEDED,
    JSON,
    TIMEOUT,
    YES,
    Commands,
    add_command,
    add_group,
    argument,
    checked,
    client,
    flag,
    free_text,
)
from ringipam.terminal.output import print_json, print_rows

CONNECT = (
    "Run it as root, on each host. It leases a block for this host, and writes bip, dns and dns-search into Docker's"
    " daemon.json, of which it keeps a copy. It never restarts Docker. If Docker is connected, its lease is renewed"
    " where it is missing. Containers get only ringipam's name server, unless some of them may not reach it."
)
DISCONNECT = "Run it as root. The block is released only once Docker has given it up: the command says how."


def add_commands(commands: Commands) -> None:
    about = "show the names of containers, or give Docker's default bridge addresses and names"
    actions = add_group(commands, "dns", about, "list|connect-docker|disconnect-docker")
    text = argument("text", "TEXT", "only names that contain this", nargs="?", default="", type=free_text)
    hosts = flag("--hosts", "print them in the format of /etc/hosts")
    add_command(actions, "list", "show the names for which this host answers", _list, text, hosts, *DAEMON)
    # Only this host's daemon may lease the block, so there are no options for TCP.
    socket = argument("--socket", "PATH", "the unix socket of the daemon; also from RINGIPAM_SOCKET")
    usual = flag("--dry-run", "only show the change"), YES, socket, JSON
    length = "the prefix length of the block (24, or more in a small range)"
    block = argument("--block", "LEN", length, type=checked(_check_length, int))
    about = "give a plain `docker run` an address of the cluster, and DNS"
    second = "also give containers their former name server, for the time in which the daemon is down"
    only = "give containers only ringipam's name server, also if they have another one now"
    servers = (
        argument("--second-server", about=second, action="store_const", const=True),
        argument("--no-second-server", about=only, action="store_const", const=False, dest="second_server"),
    )
    add_command(actions, "connect-docker", about, _connect, block, *servers, TIMEOUT, *usual, epilog=CONNECT)
    add_command(
        actions,
        "disconnect-docker",
        "undo that, and release the block",
        _disconnect,
        flag("--keep-lease", "only restore Docker's file, which needs no daemon; a removal of the package does this"),
        IF_NEEDED,
        *usual,
        epilog=DISCONNECT,
    )


def _check_length(length: int) -> None:
    if not 8 <= length <= 30:
        raise RequestError(f"a bridge has a prefix length from 8 to 30, not {length}")


def _list(options: Namespace) -> None:
    if options.hosts and options.json:
        options.wrong_usage("--hosts cannot be combined with --json")
    found = client(options).dns_names(options.text)
    domain, records = found["domain"], found["records"]
    if domain is None:
        raise RequestError("this host's daemon serves no DNS: run `ringipam setup --dns`, or start it with --dns")
    if options.json:
        print_json(found)
    elif options.hosts:
        for record in _answered(records):
            print(f"{record['address']}\t{record['name']}.{domain} {record['name']}")
    else:
        rows = [(f"{record['name']}.{domain}", record["address"], record["host"], _state(record)) for record in records]
        print_rows(("NAME", "ADDRESS", "HOST", "STATE"), rows, "no names", optional=1)


def _state(record: DnsRecordDict) -> str:
    if not record["reachable"]:
        return "cannot be reached"
    return "" if record["healthy"] else "unhealthy"


def _answered(records: list[DnsRecordDict]) -> list[DnsRecordDict]:
    """Return the records with which DNS answers. It prefers reachable hosts, and among them healthy containers."""

    def rank(record: DnsRecordDict) -> tuple[bool, bool]:
        return record["reachable"], record["healthy"]

    best = {record["name"]: rank(record) for record in sorted(records, key=rank)}
    return [record for record in records if rank(record) == best[record["name"]]]


def _connect(options: Namespace) -> None:
    connect(options)


def _disconnect(options: Namespace) -> None:
    if options.keep_lease:
        restore_file(options)
    else:
        disconnect(options)
