"""Follows the pages of the manual on one cluster: the results are as shown there, and clients notice nothing."""

import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from lab import Lab, entering, run

pytestmark = [
    pytest.mark.long,
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(not Path("/usr/sbin/dnsmasq").exists(), reason="needs dnsmasq (dnsmasq-base)"),
]

DOCS = Path(__file__).parents[2] / "docs"
PAGES = "address-plan", "spares", "machines", "groups"
"""The hosts launch as the first one says."""
PASSWORD = "/etc/ringipam/password"
"""Where the pages keep the password. Each host of the test has it in its home instead, so the real file stays."""
PATIENCE_S = 40
PROMPT = re.compile(r"\s*(host\d)\$ (.*)")
BLOCK = re.compile(r"```(console|toml)\n(.*?)```", re.DOTALL)
VARIES = re.compile(r"\d+\.\d+\.\d+\.\d+|\d{4}-\d\d-\d\dT[\d:]+Z|\(\d+\)|…")
"""Addresses, times, process ids, and what the page leaves out."""
PRIVATE = (
    "mount -t tmpfs none /var/lib && mount -t tmpfs none /run && mount --bind {hosts} /etc/hosts && hostname {name}"
)
EXAMPLES = ("ringipam list --by user",)
"""Commands that show what a cluster has after months."""
VIRTUAL = "192.168.77.100"


class Step(NamedTuple):
    host: str
    command: str
    shown: list[str]
    plan: str
    """The latest plan that the page has shown before."""


def steps(page: str) -> Iterator[Step]:
    plan = ""
    for kind, text in BLOCK.findall((DOCS / f"{page}.md").read_text()):
        if kind == "toml":
            plan = text if re.search(r"^\s*\[(pool|group)", text) else plan
            continue
        found: list[Step] = []
        for line in text.splitlines():
            if prompt := PROMPT.fullmatch(line):
                found.append(Step(prompt[1], prompt[2].partition("   #")[0], [], plan))
            elif found and line.strip():  # in a list, the end of a block is indented
                found[-1].shown.append(line)
        yield from found


def as_documented(shown: list[str], output: str) -> re.Match[str] | None:
    """Compare an output with the documented one. Spaces may differ, and lines can have more words at their end."""
    if not shown:  # the page leaves out what is of no interest
        return re.fullmatch(r"(?!(?:.*\n)?ringipam:).*", output.strip(), re.DOTALL)
    lines = []
    for line in shown:
        words = [_pattern(word) for word in line.split()]
        lines.append(r"\s+".join(words) + r"[^\n]*")
    return re.fullmatch(r"\s*".join(lines), output.strip(), re.DOTALL)


def _pattern(word: str) -> str:
    pieces, at = [], 0
    for varies in VARIES.finditer(word):
        pieces.append(re.escape(word[at : varies.start()]))
        pieces.append(r"(\d+\.\d+\.\d+\.\d+)" if varies[0].count(".") == 3 else ".*?")
        at = varies.end()
    return "".join([*pieces, re.escape(word[at:])])


@dataclass
class Machine:
    """Runs commands on one host of the pages, in its home directory."""

    prefix: list[str]
    home: Path
    plan: str = ""
    """The plan of a page that was saved there last."""
    options: str = ""
    daemon: subprocess.Popen[str] | None = None
    others: list[subprocess.Popen[str]] = field(default_factory=list)

    def command(self, text: str) -> dict[str, Any]:
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        environment = {key: value for key, value in os.environ.items() if "RINGIPAM" not in key}
        arguments = [*self.prefix, "sh", "-c", text]
        return {"args": arguments, "cwd": self.home, "env": {**environment, "PATH": path}, "stderr": subprocess.STDOUT}

    def output(self, text: str) -> str:
        done = subprocess.run(**self.command(text), stdout=subprocess.PIPE, text=True, check=False)
        print(f"{self.home.name}$ {text}\n{done.stdout}exit status {done.returncode}")
        return done.stdout

    def begin(self, text: str) -> subprocess.Popen[str]:
        with (self.home / "log").open("a") as log:
            process = subprocess.Popen(**self.command(f"exec {text}"), stdout=log, text=True)
        self.others.append(process)
        return process

    def launch(self, command: str) -> None:
        """Start the daemon. If it runs, restart it with the options that are new."""
        if self.daemon is None:
            self.options = command.replace(PASSWORD, "password")
        elif "--dhcp" in command:
            self.options += " --dhcp own"
            end(self.daemon)
        else:
            return
        self.daemon = self.begin(self.options)


def end(process: subprocess.Popen[str]) -> None:
    process.terminate()
    process.wait(timeout=30)


@contextmanager
def machine(lab: Lab, number: int, directory: Path) -> Iterator[Machine]:
    """Give a host of the lab its own name, system directories and /etc/hosts."""
    host, hosts = lab.hosts[number - 1], directory / "hosts"
    hosts.write_text("".join(f"{one.address} host{one.number}\n" for one in lab.hosts))
    setup = PRIVATE.format(hosts=hosts, name=f"host{number}")
    command = [*host.inside, "unshare", "--mount", "--uts", "sh", "-c", f"{setup} && echo ready && exec sleep 900"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == "ready\n"
            home = directory / f"home{number}"
            home.mkdir()
            (home / "password").touch(0o600)
            (home / "password").write_text("correct horse battery staple\n")
            found = Machine(
                ["nsenter", "--target", str(process.pid), "--mount", "--uts", "--net", f"--wd={home}", "--"], home
            )
            try:
                yield found
            finally:
                for other in found.others:
                    end(other)
        finally:
            process.kill()


@contextmanager
def pinged(lab: Lab, address: str) -> Iterator[None]:
    """Ping an address from the switch during the block. Every packet must be answered."""
    command = [*entering(lab.switch), "ping", "-i", "0.1", "-W", "2", address]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as client:
        try:
            yield
        finally:
            client.send_signal(signal.SIGINT)
            output, _ = client.communicate(timeout=10)
    assert " 0% packet loss" in output, output[-300:]


def follow(machines: dict[str, Machine], page: str) -> None:
    """Run every command of a page in order, with the addresses that the commands before have really shown."""
    really: dict[str, str] = {}
    for host, written, shown, plan in steps(page):
        on, command = machines[host], written
        for documented, actual in really.items():
            command = command.replace(documented, actual)
        if " launch " in command:
            on.launch(command)
            continue
        if command.endswith(" &"):
            on.begin(command.removesuffix(" &"))
            continue
        if "apply plan.toml" in command and plan != on.plan:
            (on.home / "plan.toml").write_text(plan)
        on.plan = plan  # what a command has written since, such as `export`, stays
        end_s, found, first = time.monotonic() + PATIENCE_S, None, ""
        output = ""
        while found is None and time.monotonic() < end_s:  # daemons start, and report their use within some seconds
            output = on.output(command)
            first = first or output
            found = as_documented([] if command in EXAMPLES else shown, output)
            time.sleep(0 if found else 1)
        documented = "\n".join(shown)
        assert found is not None, f"{page}: {host}$ {command}\n{first}\nthen\n{output}\ninstead of\n{documented}"
        if groups := found.groups():
            addresses = re.findall(r"\d+\.\d+\.\d+\.\d+", documented)
            really |= dict(zip(addresses, groups, strict=True))


@pytest.mark.feature("virtual", "spares", "machines")
def test_every_page_can_be_followed_on_one_cluster_and_no_client_loses_an_answer(tmp_path: Path) -> None:
    with ExitStack() as stack:
        lab = stack.enter_context(Lab(tmp_path, 4))
        for number, namespace in enumerate([lab.switch, *(host.namespace for host in lab.hosts)], 1):
            for network in ("192.168.50", "198.51.100"):
                run(*entering(namespace), "ip", "address", "add", f"{network}.{number}/24", "dev", "br0")
        machines = {f"host{number}": stack.enter_context(machine(lab, number, tmp_path)) for number in range(1, 5)}

        follow(machines, PAGES[0])
        machines["host4"].launch(f"ringipam launch --init observer --password-file {PASSWORD} host1")
        container = machines["host3"].output("ringipam allocate c1 --pool pods").strip()
        client = machines["host3"].output("ringipam allocate client --pool pods").strip()
        lab.hosts[2].start_container(container, bridge="br0")
        run(*entering(lab.switch), "ip", "address", "add", client, "dev", "br0")
        with pinged(lab, container.partition("/")[0]):
            for page in PAGES[1:]:
                follow(machines, page)
            run(*entering(lab.switch), "ip", "address", "add", "192.168.77.250/24", "dev", "br0")
            with pinged(lab, VIRTUAL):
                for page in PAGES[1:]:  # whoever follows the pages in another order changes the plan once more
                    plans = {plan for *_, plan in steps(page) if plan}
                    for plan in plans:
                        (machines["host2"].home / "plan.toml").write_text(plan)
                        machines["host2"].output("ringipam apply plan.toml --merge --yes")
                time.sleep(8)
