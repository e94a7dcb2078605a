"""Measures `ringipam import` of a large table into real daemons on loopback, and how quickly it refuses huge files.

    python -m benchmarks.importing [--rows 100000] [--hosts 1] [--format csv] [--machines] [--json]

Another caller allocates and releases meanwhile; its longest wait shows whether the daemon stalls.
"""

import argparse
import csv
import json
import os
import subprocess
import sys
import tempfile
import threading
import time
import zipfile
from collections.abc import Iterator
from contextlib import ExitStack
from ipaddress import IPv4Address
from pathlib import Path

from benchmarks.daemons import listening, process, wait_for
from ringipam import Client
from ringipam.terminal.output import write_xlsx

RANGE = "10.0.0.0/8"
ALONE = ("--routes", "off", "--docker-plugin", "none", "--docker-api", "none", "--watch", "none")
PAUSE_S = 0.05


def rows(count: int, machines: bool) -> Iterator[dict[str, str]]:
    """Rows in subnets of 1,000 addresses, which are spread over the whole range."""
    for number in range(count):
        subnet, host = divmod(number, 1_000)
        address = IPv4Address("10.0.4.1") + (subnet * 81 % 256 << 16) + host
        mac = f"02:00:00:{number.to_bytes(3, 'big').hex(':')}" if machines else ""
        yield {"Name": f"device-{number}", "IP address": f"{address}/22", "MAC": mac, "Note": f"Room {number % 500}"}


def run_import(socket: Path, file: Path, status: int = 0) -> tuple[float, float]:
    """Return the seconds and the megabytes of the command."""
    begin = time.perf_counter()
    command = [sys.executable, "-m", "ringipam", "import", str(file), "--yes", "--socket", str(socket)]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as started:
        peak = 0.0
        while started.poll() is None:
            peak = max(peak, peak_mb(started.pid))
            time.sleep(0.02)
    if started.returncode != status:
        raise SystemExit(f"the import of {file.name} ended with status {started.returncode}")
    return time.perf_counter() - begin, peak


def peak_mb(pid: int) -> float:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next((int(line.split()[1]) / 1024 for line in lines if line.startswith("VmHWM")), 0.0)


def cpu_s(pid: int | None = None) -> float:
    """The processor time of a process, or of all that have ended. It tells more than the clock on a busy machine."""
    if pid is None:
        return os.times().children_user + os.times().children_system
    user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def write_table(directory: Path, options: argparse.Namespace) -> Path:
    path = directory / f"table.{options.format}"
    table = list(rows(options.rows, options.machines))
    if options.format == "xlsx":
        write_xlsx(str(path), table)
    else:
        with path.open("w") as file:
            writer = csv.DictWriter(file, list(table[0]))
            writer.writeheader()
            writer.writerows(table)
    return path


def refusals(directory: Path, socket: Path) -> dict[str, float]:
    (directory / "huge.csv").touch()
    os.truncate(directory / "huge.csv", 2 << 30)
    with (
        zipfile.ZipFile(directory / "bomb.xlsx", "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive,
        archive.open("xl/sharedStrings.xml", "w") as part,
    ):
        for _ in range(256):
            part.write(bytes(1 << 20))
    return {f"{name}_s": run_import(socket, next(directory.glob(f"{name}.*")), 1)[0] for name in ("huge", "bomb")}


def measure(directory: Path, options: argparse.Namespace) -> dict[str, float]:
    table, socket = write_table(directory, options), directory / "h1" / "s"
    names = [f"h{number}" for number in range(1, options.hosts + 1)]
    with ExitStack() as stack:
        peers: list[str] = []
        daemons = []
        for name in names:
            init = "--init", f"seed={','.join(names)}"
            daemons.append(stack.enter_context(process(directory / name, *ALONE, *init, *peers, iprange=RANGE)))
            wait_for(stack.enter_context(Client(directory / name / "s")))
            if len(names) > 1:
                peers.append(listening(directory / name))
        client = stack.enter_context(Client(socket))
        client.allocate("user:ready", "10.0.0.0/24")  # waits until the hosts know each other
        waits, stopped = list[float](), threading.Event()

        def go_on() -> None:
            while not stopped.wait(PAUSE_S):
                begin = time.perf_counter()
                client.allocate("meanwhile", "10.0.0.0/24")
                client.release("meanwhile")
                waits.append(time.perf_counter() - begin)

        caller = threading.Thread(target=go_on)
        caller.start()
        try:
            seconds, megabytes = run_import(socket, table)
            figures = {"import_s": seconds, "command_mb": megabytes, "daemon_mb": peak_mb(daemons[0].pid)}
            figures |= {"command_cpu_s": cpu_s(), "daemon_cpu_s": cpu_s(daemons[0].pid)}
            figures["longest_wait_s"] = max(waits, default=0.0)
            waits.clear()
            figures["repeated_s"], figures["repeated_command_mb"] = run_import(socket, table)
            figures["repeated_longest_wait_s"] = max(waits, default=0.0)
        finally:
            stopped.set()
            caller.join()
        figures["repeated_daemon_mb"] = peak_mb(daemons[0].pid)
        if (count := len(client.leases()) - 1) != options.rows:
            raise SystemExit(f"{count} of {options.rows} rows have a lease")
        return {**figures, "tokens": len(client.ring()["tokens"]), **refusals(directory, socket)}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", type=int, default=100_000, help="at most 200,000")
    parser.add_argument("--hosts", type=int, default=1)
    parser.add_argument("--format", choices=("csv", "xlsx"), default="csv")
    parser.add_argument("--machines", action="store_true", help="each row has a MAC address")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="ringipam-") as name:
        figures = {key: round(value, 2) for key, value in measure(Path(name), options).items()}
    print(json.dumps(figures) if options.json else "\n".join(f"{key:<24} {value}" for key, value in figures.items()))
    return 0


if __name__ == "__main__":
    sys.exit(main())
