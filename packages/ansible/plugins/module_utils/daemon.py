"""Reaches the daemon of this host, over its unix socket or with the program `ringipam`.

The modules run with the Python of the managed host, which can be 3.8.
"""

from __future__ import annotations

import json
import re
import socket
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from typing import Any
from urllib.parse import quote, urlencode

from ansible.module_utils.basic import AnsibleModule

SOCKET = "/run/ringipam/ringipam.sock"
SILENCE_S = 60.0
"""How long the daemon may be silent, beyond the time that a request allows it."""


class DaemonError(Exception):
    """`code` is that of the HTTP API, or None if the API has not answered."""

    def __init__(self, message: str, code: str | None = None, *, already_done: bool = False) -> None:
        super().__init__(message)
        self.code = code
        self.already_done = already_done


class _Connection(HTTPConnection):
    def __init__(self, path: str, timeout_s: float) -> None:
        super().__init__("localhost", timeout=timeout_s)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self._path)


class Daemon:
    """No method repeats a request. All raise DaemonError."""

    def __init__(self, module: AnsibleModule) -> None:
        self._module = module
        self._socket = module.params["socket"]
        self.warn: Callable[[str], None] = module.warn

    def ask(self, method: str, *path: str, body: dict[str, Any] | None = None, **query: str) -> Any:
        """Send a request for /v1/PATH, and return its answer."""
        target = "/".join(("/v1", *(quote(part, safe="") for part in path)))
        if query:
            target += f"?{urlencode(query, quote_via=quote)}"
        allowed_s = body.get("timeout_s", 0) if body else 0
        connection = _Connection(self._socket, SILENCE_S + max(0, allowed_s))
        try:
            with closing(connection):
                connection.request(method, target, None if body is None else json.dumps(body).encode())
                response = connection.getresponse()
                text = response.read().decode(errors="replace")
        except PermissionError:
            raise DaemonError(f"this user may not open {self._socket}: set `become: true`") from None
        except (OSError, HTTPException) as error:
            reason = getattr(error, "strerror", None) or error
            raise DaemonError(f"no daemon of ringipam answers at {self._socket}: {reason}") from None
        try:
            answer = json.loads(text)
        except ValueError:
            raise DaemonError(f"{self._socket} has answered {response.status}: {text.strip()[:200]}") from None
        if response.status >= 400:
            refusal = answer["error"]
            raise DaemonError(refusal["message"], refusal["code"], already_done=refusal.get("already_done", False))
        return answer

    def command(self, *words: str, stdin: str = "") -> Any:
        """Run a command of `ringipam`, pass its warnings on, and return its result.

        This is for changes in which the command does more than send one request.
        """
        program = self._module.get_bin_path("ringipam", required=True, opt_dirs=["/usr/local/bin"])
        status, output, errors = self._module.run_command(
            [program, *words, "--json", f"--socket={self._socket}"],
            data=stdin.encode() + b"\n",
            binary_data=True,
            expand_user_and_vars=False,
            environ_update={"RINGIPAM_ERRORS": "json", "RINGIPAM_PROGRESS": "0"},
        )
        if status:
            raise _error_in(errors)
        for line in errors.splitlines():
            if not line.startswith("ringipam: already done"):
                self.warn(_without_prefixes(line))
        return json.loads(output)


def _without_prefixes(line: str) -> str:
    return re.sub(r"^(ringipam: )?(warning: )?", "", line)


def _error_in(errors: str) -> DaemonError:
    last = errors.strip().rpartition("\n")[2]
    try:
        error = json.loads(last)["error"]
    except (ValueError, LookupError, TypeError):
        return DaemonError(_without_prefixes(last))
    return DaemonError(error["message"], error["code"])


def run(task: Callable[[Daemon, dict[str, Any], bool], dict[str, Any]], options: dict[str, Any], **rules: Any) -> None:
    """Run `task(daemon, parameters, is_check)` as a module, and exit with its result."""
    module = AnsibleModule(
        {**options, "socket": {"type": "path", "default": SOCKET}}, supports_check_mode=True, **rules
    )
    try:
        result = task(Daemon(module), module.params, module.check_mode)
    except DaemonError as error:
        module.fail_json(msg=str(error), code=error.code)
    else:
        module.exit_json(**result)
