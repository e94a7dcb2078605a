"""Over TCP, another host can use the API only with the token or a certificate."""

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from daemons import until, warnings
from lab import RINGIPAM, Host, Lab, run

pytestmark = [pytest.mark.long, pytest.mark.root]

TOKEN = "a-token-of-the-lab"


def secret(path: Path, text: str) -> Path:
    path.touch(0o600)
    path.write_text(text)
    return path


def from_host(host: Host, *command: str) -> tuple[int, str]:
    """Run a ringipam command on `host`. Returns its exit status and output."""
    done = subprocess.run([*host.inside, *RINGIPAM, *command], capture_output=True, text=True, check=False, timeout=60)
    return done.returncode, done.stdout + done.stderr


def test_another_host_uses_the_api_with_the_token_and_not_without_and_the_token_changes_under_it(
    make_lab: Callable[..., Lab], tmp_path: Path
) -> None:
    served, client = make_lab(2).hosts
    token, shown = secret(tmp_path / "token", TOKEN), secret(tmp_path / "shown", TOKEN)
    served.launch("--http", f"{served.address}:6784", "--http-token-file", str(token))
    where = ("--socket", f"http://{served.address}:6784")

    assert "unencrypted" in warnings(served)
    assert from_host(client, "allocate", "c1", *where, "--token-file", str(shown)) == (0, "10.32.0.1/12\n")
    status, said = from_host(client, "release", "c1", *where)
    assert (status, "requires a token" in said) == (1, True)

    secret(tmp_path / "fresh", "the-token-after-it-" + TOKEN).replace(token)
    until("the token is replaced", lambda: "the credentials of --http changed and are in use" in served.log)
    assert from_host(client, "release", "c1", *where, "--token-file", str(shown))[0] == 1
    assert from_host(client, "release", "c1", *where, "--token-file", str(token))[0] == 0


def test_another_host_uses_the_api_with_a_certificate_and_not_without(
    make_lab: Callable[..., Lab], tmp_path: Path
) -> None:
    served, client = make_lab(2).hosts

    def openssl(*arguments: str) -> None:
        subprocess.run(["openssl", *arguments], cwd=tmp_path, check=True, capture_output=True)

    request = ("req", "-newkey", "ed25519", "-noenc")
    openssl(*request, "-x509", "-keyout", "ca.key", "-out", "ca.pem", "-subj", "/CN=the API's")
    (tmp_path / "names").write_text(f"subjectAltName=IP:{served.address}\n")
    for name in ("daemon", "client"):
        openssl(*request, "-keyout", f"{name}.key", "-out", "r.csr", "-subj", f"/CN={name}")
        openssl(
            *("x509", "-req", "-in", "r.csr", "-CA", "ca.pem", "-CAkey", "ca.key", "-CAcreateserial"),
            *("-days", "100", "-extfile", "names", "-out", f"{name}.pem"),
        )
    files = {name: str(tmp_path / name) for name in ("ca.pem", "daemon.pem", "daemon.key", "client.pem", "client.key")}
    served.launch(
        *("--http", f"{served.address}:6784", "--http-ca", files["ca.pem"]),
        *("--http-cert", files["daemon.pem"], "--http-key", files["daemon.key"]),
    )
    where = ("--socket", f"https://{served.address}:6784", "--ca", files["ca.pem"])

    mine = ("--cert", files["client.pem"], "--key", files["client.key"])
    assert from_host(client, "allocate", "c1", *where, *mine) == (0, "10.32.0.1/12\n")
    assert from_host(client, "allocate", "c2", *where)[0] == 3
    assert [lease["id"] for lease in served.view("leases")["leases"]] == ["c1"]


GIVES_UP = """
import os, signal, sys, ringipam
url, token, how = sys.argv[1:]
client = ringipam.Client(url, token_file=token)
client.allocate("web")
waits, _ = ends = os.pipe()
if how == "forked" and not os.fork():
    os.close(ends[1])
    os._exit(len(os.read(waits, 1)))
input("connected\\n")
signal.signal(signal.SIGALRM, signal.SIG_DFL if how == "killed" else signal.default_int_handler)
signal.alarm(2)
try:
    client.release("web")
except KeyboardInterrupt:
    print("given up", flush=True)
    sys.stdin.read()
"""


@pytest.mark.parametrize("how", ["interrupted", "killed", "forked"])
def test_s18_a_release_that_was_given_up_does_not_arrive_when_the_network_is_back(
    make_lab: Callable[..., Lab], tmp_path: Path, how: str
) -> None:
    served, client = make_lab(2).hosts
    token, endpoint = str(secret(tmp_path / "token", TOKEN)), f"{served.address}:6784"
    served.launch("--http", endpoint, "--http-token-file", token)
    command = *client.inside, sys.executable, "-c", GIVES_UP, f"http://{endpoint}", token, how

    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as caller:
        assert caller.stdout.readline() == "connected\n"
        client.part()
        print(file=caller.stdin, flush=True)
        assert caller.stdout.readline() == ("" if how == "killed" else "given up\n")
        until("nothing is left to send", lambda: not run(*client.inside, "ss", "-Htn", "dst", endpoint).strip(), 10)
        client.mend()

    assert [lease["id"] for lease in served.view("leases")["leases"]] == ["web"]
