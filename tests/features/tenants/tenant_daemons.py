"""Real daemons on loopback that accept shared tokens, and a plan with two tenants."""

import json
import sys
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

from ports import free_port

sys.path.insert(0, str(Path(__file__).parents[2] / "daemon"))

from process import ALONE, Daemon

from ringipam import Client
from ringipam.cli import main

PLAN = {
    "pool": {
        "acme-1": {"cidr": "10.32.1.0/24"},
        "globex-1": {"cidr": "10.32.2.0/24"},
        "acme-2": {"cidr": "10.32.3.0/30"},
    },
    "tenant": {"acme": {"pools": ["acme-1", "acme-2"]}, "globex": {"pools": ["globex-1"]}},
}
SHARED = "--http-shared-tokens"


def secret_file(path, token):
    path.touch(0o600)
    path.write_text(token)
    return path


class Served:
    """A daemon with `--http`. `operator` is a client on its unix socket."""

    def __init__(self, directory, *options, name="h1"):
        self.directory, self.port = directory, free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.daemon = Daemon(directory, options=(*ALONE, "--http", self.url[7:], *map(str, options)), name=name)
        self.operator = self.daemon.start()

    def close(self):
        self.operator.close()
        self.daemon.kill()

    def with_tenants(self):
        self.operator.prime()
        self.operator.apply(PLAN)
        return self

    def token(self, role="allocate", tenant=None):
        return self.operator.add_token("ci", role, tenant)["token"]

    def client(self, token):
        return Client(self.url, token_file=secret_file(self.directory / "token", token))

    def command(self, *words, token=None):
        """Run a command with a token, or on the unix socket. Returns its exit status."""
        if token is None:
            return main([*words, "--socket", str(self.daemon.socket)])
        return main([*words, "--socket", self.url, "--token-file", str(secret_file(self.directory / "token", token))])

    def ask(self, method, path, token="", body=None, **headers):
        sent = {name.replace("_", "-"): value for name, value in headers.items()}
        sent |= {"Authorization": f"Bearer {token}"} if token else {}
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=30)) as connection:
            connection.request(method, path, json.dumps(body) if isinstance(body, dict) else body, sent)
            response = connection.getresponse()
            response.text = response.read().decode()
        return response

    def audit(self, after=""):
        """Return all lines after a position, and the position of their end."""
        lines = []
        for _ in range(10):
            page = self.operator.audit(after=after)
            lines, after = lines + page["lines"], page["next"]
            if not page["more"]:
                return lines, after
        raise AssertionError("the pages do not end")
