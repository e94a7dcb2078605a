"""The options for Kubernetes: bad values, an API server that answers wrongly, and the library."""

import os
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer
from ipaddress import ip_address
from pathlib import Path
from threading import Thread

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from ringipam import Config, open_node
from ringipam.errors import RequestError
from ringipam.features.nodes.apiserver import ApiServer, ApiServerError

Issued = tuple[x509.Certificate, ec.EllipticCurvePrivateKey]
ONE_NODE = b'{"kind": "PartialObjectMetadataList", "items": [{"metadata": {"name": "h1", "uid": "u1"}}]}'


@pytest.mark.parametrize("options", [{}, {"init": "alone"}, {"init": "consensus=3"}, {"peers": ["h2"]}])
def test_peers_need_seeds_or_an_observer(options: dict) -> None:
    with pytest.raises(RequestError, match="--kubernetes-peers needs --init seed="):
        Config("10.48.0.0/12", kubernetes_peers=True, **options)


def test_peers_need_a_fixed_port() -> None:
    with pytest.raises(RequestError, match="cannot be 0"):
        Config(init="observer", kubernetes_peers=True, listen="127.0.0.1:0")


@pytest.mark.long
@pytest.mark.parametrize(
    ("port", "account", "said"), [("", ".", "KUBERNETES_SERVICE_PORT"), ("1", "missing", "no service account in")]
)
def test_a_daemon_outside_a_pod_says_what_it_lacks(tmp_path: Path, port: str, account: str, said: str) -> None:
    command = [
        *(sys.executable, "-m", "ringipam", "launch", "--iprange=10.48.0.0/12", "--listen=127.0.0.1:0", "--routes=off"),
        *("--watch=none", "--docker-api=none", "--docker-plugin=none", f"--socket={tmp_path}/s"),
        *(f"--data-dir={tmp_path}/data", "--kubernetes-remove-deleted", f"--kubernetes-account={tmp_path / account}"),
    ]
    environment = os.environ | {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": port}

    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)

    assert done.returncode
    assert said in done.stderr.splitlines()[-1]
    assert "Traceback" not in done.stderr


async def test_a_node_of_the_library_ignores_the_options(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as free:
        listen = f"127.0.0.1:{free.getsockname()[1]}"
    config = Config("10.48.0.0/12", name="h1", init="seed=h1", listen=listen, data_dir=tmp_path, kubernetes_peers=True)

    async with open_node(config) as node:
        await node.prime()
        assert (await node.status())["cluster"]


def issued(subject: str, issuer: Issued | None = None, *, is_server: bool = False) -> Issued:
    """Return a certificate for an authority or for 127.0.0.1, and its key. Without an issuer, it is self-signed."""
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC)
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, subject)])
    signer, signing_key = (issuer[0].subject, issuer[1]) if issuer else (name, key)
    builder = x509.CertificateBuilder(signer, name, key.public_key(), 1, now - timedelta(1), now + timedelta(1))
    names = x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))])
    extension = names if is_server else x509.BasicConstraints(ca=True, path_length=None)
    return builder.add_extension(extension, critical=not is_server).sign(signing_key, hashes.SHA256()), key


def pem(one: Issued) -> bytes:
    return one[0].public_bytes(Encoding.PEM)


ROOT = issued("root")
CLUSTER = issued("kubernetes", ROOT)
SERVER = issued("server", CLUSTER, is_server=True)
BROKEN = b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"


class Answering(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        status, body = self.server.answer
        self.server.tokens.append(self.headers["Authorization"])
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[HTTPServer]:
    """Gives the answers that a real API server does not, but a proxy in front of it may."""
    key = SERVER[1].private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    (tmp_path / "server.pem").write_bytes(pem(SERVER) + key)
    (tmp_path / "ca.crt").write_bytes(pem(CLUSTER) + pem(ROOT))
    (tmp_path / "token").write_text("first\n")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.pem")
    with HTTPServer(("127.0.0.1", 0), Answering) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        server.answer, server.tokens = (200, ONE_NODE), []
        monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
        monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(server.server_address[1]))
        thread = Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@pytest.mark.parametrize(
    ("status", "body", "said"),
    [
        (200, b'{"kind": "PartialObjectMetadataList", "items": null}', "it lists no Node$"),
        (200, b'{"kind": "Status"}', "not a list of Nodes"),
        (200, ONE_NODE[:-2], "not a list of Nodes"),
        (404, b"<html>", "it answered 404$"),
        (500, b'{"message": "etcd\\nis down"}', "it answered 500: etcd is down$"),
    ],
)
def test_a_wrong_answer_is_no_list(server: HTTPServer, tmp_path: Path, status: int, body: bytes, said: str) -> None:
    server.answer = status, body

    with pytest.raises(ApiServerError, match=said):
        ApiServer(tmp_path).uids()


def test_each_request_reads_the_token_again(server: HTTPServer, tmp_path: Path) -> None:
    api = ApiServer(tmp_path)
    assert api.uids().by_name == {"h1": "u1"}
    (tmp_path / "token").write_text("second")
    api.uids()
    (tmp_path / "token").write_text("two\nlines")

    with pytest.raises(ApiServerError, match=r"token does not contain a token$"):
        api.uids()
    assert server.tokens == ["Bearer first", "Bearer second"]


@pytest.mark.parametrize(
    "trusted",
    [pem(CLUSTER), pem(SERVER), "# Zürich\n".encode() + pem(CLUSTER), BROKEN + pem(CLUSTER).replace(b"\n", b"\r\n")],
    ids=["an intermediate authority", "the server itself", "after a comment", "after a broken one"],
)
def test_each_certificate_of_the_account_is_trusted(server: HTTPServer, tmp_path: Path, trusted: bytes) -> None:
    (tmp_path / "ca.crt").write_bytes(trusted)

    assert ApiServer(tmp_path).uids().by_name == {"h1": "u1"}


@pytest.mark.parametrize(
    ("trusted", "said"),
    [
        (pem(issued("kubernetes")), "its certificate is not accepted"),
        (pem(issued("kubernetes", ROOT)), "its certificate is not accepted"),
        (BROKEN, "does not contain a certificate"),
    ],
    ids=["another root", "another authority of the same root", "none"],
)
def test_a_server_of_another_authority_does_not_get_the_token(
    server: HTTPServer, tmp_path: Path, trusted: bytes, said: str
) -> None:
    (tmp_path / "ca.crt").write_bytes(trusted)

    with pytest.raises(ApiServerError, match=said):
        ApiServer(tmp_path).uids()
    assert not server.tokens
