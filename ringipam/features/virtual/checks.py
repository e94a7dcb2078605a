"""Runs the health checks and hooks of groups."""

import os
import re
import shlex
import ssl
from collections import deque
from collections.abc import Mapping
from urllib.parse import urlsplit

import trio

from ringipam.host.upkeep import logger
from ringipam.kernel import running
from ringipam.kernel.programs import how_it_ended
from ringipam.model.health import Check, Event, Hooks
from ringipam.model.processes import cause_of, lacking, needs_of

HOOK_TIMEOUT_S = 10.0
WAITING_MAX = 4
"""The maximum number of queued hooks of one group. Then the oldest is dropped."""
OUTPUT_CHARS_MAX = 200
"""How many characters at the end of a command's output are kept for the reason."""
KILLED_S = 1.0
"""How long a killed command may take to end."""
OUTPUT_GRACE_S = 0.1
"""How long the output is read after the command's end, as a process that it started may keep it open."""


class Commands:
    """The commands in the configuration of this host. No shell interprets them, and they have no input."""

    def __init__(self, lines: Mapping[str, str]) -> None:
        self.lines = lines
        self._stuck: dict[str, running.Running] = {}
        """Processes that did not end when they were killed, as they wait for a disk."""

    async def run(self, name: str, timeout_s: float, variables: Mapping[str, str]) -> str:
        """Return why a command failed, or an empty text.

        After the timeout it is killed, with the processes that it started.
        """
        if name not in self.lines:
            return f"this host has no command {name}: add it to [commands] in its configuration"
        if name in self._stuck:
            if self._stuck[name].poll() is None:
                return f"the command {name} hangs and cannot be killed: see process {self._stuck[name].pid}"
            self._stuck.pop(name).close()
        try:
            process = await running.start(shlex.split(self.lines[name]), os.environ | variables)
        except (OSError, ValueError) as error:
            return f"the command {name} cannot run: {error}"
        said = bytearray()
        try:
            with trio.move_on_after(timeout_s):
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(_read_end, process, said)
                    await process.wait()
                    nursery.cancel_scope.deadline = trio.current_time() + OUTPUT_GRACE_S
            status = process.poll()
        finally:
            if process.poll() is None:
                await process.kill(KILLED_S)
            if process.poll() is None:
                self._stuck[name] = process
            else:
                process.close()
        if status is None:
            return f"the command {name} took longer than {timeout_s:g} s"
        if not status:
            return ""
        needs = await trio.to_thread.run_sync(needs_of, self.lines[name], abandon_on_cancel=True)
        cause = f", as {cause_of(lacks)}" if needs and (lacks := lacking(needs)) else ""
        return f"the command {name} {how_it_ended(status)}{cause}: {_one_line(said) or 'no output'}"


async def _read_end(process: running.Running, said: bytearray) -> None:
    """Read all output, and keep its end."""
    while part := await process.read():
        said += part
        del said[:-OUTPUT_CHARS_MAX]


class Health:
    """Whether this host passes a check. Groups with the same check can share it."""

    def __init__(self, check: Check, commands: Commands, is_good: bool | None = None) -> None:
        self.is_good = is_good
        """None until the first check has ended. Its result counts at once."""
        self.reason = "the first health check has not ended"
        """Why it is not good, in words."""
        self.scope = trio.CancelScope()
        """Cancel it to end `run`."""
        self._check = check
        self._commands = commands

    async def run(self) -> None:
        """Check until cancelled."""
        check, differing = self._check, 0
        with self.scope:
            while True:
                next_s = trio.current_time() + check.interval_s
                problem = await self._problem()
                is_good = not problem
                if is_good == self.is_good:
                    differing = 0
                else:
                    differing += 1
                if self.is_good is None or differing >= (check.rise if is_good else check.fall):
                    self.is_good, differing = is_good, 0
                if self.is_good:
                    self.reason = ""
                elif problem:
                    self.reason = problem
                await trio.sleep_until(next_s)

    async def _problem(self) -> str:
        if self._check.http:
            return await ask(self._check.http, self._check.timeout_s)
        return await self._commands.run(self._check.command, self._check.timeout_s, {})


class HookRunner:
    """Runs hooks in the background: those of a group one after another, in the order of the events."""

    def __init__(self, nursery: trio.Nursery, commands: Commands) -> None:
        self._nursery = nursery
        self._commands = commands
        self._waiting: dict[str, deque[tuple[str, dict[str, str]]]] = {}
        self._problems: dict[tuple[str, str], str] = {}

    def tell(self, hooks: Hooks, event: Event, group: str, addresses: str, reason: str) -> None:
        """Run the hook for an event, if there is one. Returns at once."""
        if not (name := getattr(hooks, event)):
            return
        is_idle = group not in self._waiting
        waiting = self._waiting.setdefault(group, deque(maxlen=WAITING_MAX))
        about = {"GROUP": group, "ADDRESSES": addresses, "EVENT": event, "REASON": reason}
        waiting.append((name, {f"RINGIPAM_{key}": value for key, value in about.items()}))
        if is_idle:
            self._nursery.start_soon(self._work, group)

    async def _work(self, group: str) -> None:
        with trio.CancelScope(shield=True):  # when the daemon stops, hooks still hear that the addresses are down
            while waiting := self._waiting[group]:
                name, about = waiting.popleft()
                problem = await self._commands.run(name, HOOK_TIMEOUT_S, about)
                hook = group, about["RINGIPAM_EVENT"]
                if problem and problem != self._problems.get(hook):
                    logger.warning("the hook %s of group %s failed: %s", hook[1], group, problem)
                self._problems[hook] = problem
            del self._waiting[group]


async def ask(url: str, timeout_s: float) -> str:
    """Ask for a page by HTTP. Returns why it failed, or an empty text if the status is from 200 to 299."""
    answer = b""
    with trio.move_on_after(timeout_s) as limit:
        try:
            answer = await _first_line(url)
        except (OSError, UnicodeError, trio.BrokenResourceError) as error:
            cause = error.__cause__ or error
            first = cause.exceptions[0] if isinstance(cause, BaseExceptionGroup) else cause
            return f"{url} cannot be reached: {first}"
    if limit.cancelled_caught:
        return f"{url} did not answer within {timeout_s:g} s"
    if re.match(rb"HTTP/1\.[01] 2\d\d\b", answer):
        return ""
    return f"{url} answered: {_one_line(answer) or 'nothing'}"


async def _first_line(url: str) -> bytes:
    parts = urlsplit(url)
    assert parts.hostname is not None
    stream: trio.abc.Stream
    if parts.scheme == "https":
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # 127.0.0.1 is in few certificates
        port = parts.port or 443
        stream = await trio.open_ssl_over_tcp_stream(parts.hostname, port, ssl_context=context, https_compatible=True)
    else:
        stream = await trio.open_tcp_stream(parts.hostname, parts.port or 80)
    async with stream:
        target = parts.path or "/"
        if parts.query:
            target += f"?{parts.query}"
        lines = (f"GET {target} HTTP/1.1", f"Host: {parts.netloc}", "User-Agent: ringipam", "Connection: close", "", "")
        await stream.send_all("\r\n".join(lines).encode())
        answer = b""
        while (
            b"\n" not in answer
            and len(answer) < OUTPUT_CHARS_MAX
            and (part := await stream.receive_some(OUTPUT_CHARS_MAX))
        ):
            answer += part
        return answer.partition(b"\n")[0]


def _one_line(said: bytes | bytearray) -> str:
    """Return text of other programs so that it can be in a log, and in an environment variable."""
    text = " ".join(said.decode(errors="replace").split())
    return "".join(letter if letter.isprintable() else "?" for letter in text)
