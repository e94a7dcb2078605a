"""Lists the Nodes of a Kubernetes cluster, with the service account of a pod.

Whole Node objects are large, so it asks for a table or for the metadata only ("Kubernetes API Concepts" in the manual
of Kubernetes). All calls block, and run in a thread.
"""

import os
import re
import ssl
from contextlib import closing, suppress
from hashlib import sha256
from http import HTTPStatus
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any, Literal, NamedTuple
from urllib.parse import urlencode

from msgspec import DecodeError, Struct, field, json

from ringipam.errors import RequestError
from ringipam.model.address import parse_address
from ringipam.model.hostport import format_endpoint, parse_endpoint, peer_endpoint

TIMEOUT_S = 10.0
BODY_SIZE_MAX = 64 << 20
REASON_LENGTH_MAX = 300
CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----")


class ApiServerError(Exception):
    """The message says in one line why the Nodes cannot be listed."""


class Uids(NamedTuple):
    cluster: str
    """A hash of the cluster's certificate authority. The right to read Nodes shows no better name of a cluster."""
    by_name: dict[str, str]


class _Column(Struct):
    name: str


class _Row(Struct):
    cells: list[Any]


class _Table(Struct):
    kind: Literal["Table"]
    columns: list[_Column] = field(name="columnDefinitions")
    rows: list[_Row] | None = None


class _Metadata(Struct):
    name: str
    uid: str


class _Item(Struct):
    metadata: _Metadata


class _MetadataList(Struct):
    kind: Literal["PartialObjectMetadataList"]
    items: list[_Item] | None = None


class _Status(Struct):
    message: str


class ApiServer:
    def __init__(self, account: Path) -> None:
        """Raises RequestError if this process does not seem to run in a pod with a service account."""
        host, port = (os.environ.get(f"KUBERNETES_SERVICE_{name}", "") for name in ("HOST", "PORT"))
        try:
            self.address = peer_endpoint(format_endpoint(host, int(port)))
        except ValueError, RequestError:
            raise RequestError(
                "the --kubernetes options need the address of the API server in KUBERNETES_SERVICE_HOST and"
                " KUBERNETES_SERVICE_PORT, as a pod has it"
            ) from None
        if not os.path.isdir(account):
            raise RequestError(
                f"there is no service account in {account}: set automountServiceAccountToken in the pod, or name"
                " another directory with --kubernetes-account"
            )
        self._account = account

    def addresses(self, *, may_be_old: bool) -> dict[str, str]:
        """Return the first InternalIP of each Node that has one. A list that may be old comes from a cache."""
        query = {"includeObject": "None"}
        if may_be_old:
            query["resourceVersion"] = "0"
        table = self._list(self._read("ca.crt"), "Table", _Table, query)
        found = {}
        for row in table.rows or ():
            cells = dict(zip((column.name for column in table.columns), map(str, row.cells), strict=False))
            with suppress(KeyError, RequestError):  # a new Node has "<none>"
                parse_address(cells["Internal-IP"])
                found[cells["Name"]] = cells["Internal-IP"]
        if not found:
            raise ApiServerError("it lists no Node with an InternalIP")
        return found

    def uids(self, name: str = "") -> Uids:
        """Return the UID of every Node, or of the Node with this name. The answer is never old."""
        authority = self._read("ca.crt")
        query = {"fieldSelector": f"metadata.name={name}"} if name else {}
        items = self._list(authority, "PartialObjectMetadataList", _MetadataList, query).items or ()
        if not items and not name:
            raise ApiServerError("it lists no Node")
        return Uids(sha256(authority).hexdigest()[:16], {item.metadata.name: item.metadata.uid for item in items})

    def _list[T](self, authority: bytes, form: str, kind: type[T], query: dict[str, str]) -> T:
        token = self._read("token").strip()  # for each request, as the kubelet replaces it
        if not re.fullmatch(rb"[!-~]+", token):
            raise ApiServerError(f"{self._account / 'token'} does not contain a token")
        accept = f"application/json;as={form};g=meta.k8s.io;v=v1"
        headers = {"Authorization": f"Bearer {token.decode()}", "Accept": accept, "User-Agent": "ringipam"}
        connection = HTTPSConnection(*parse_endpoint(self.address), timeout=TIMEOUT_S, context=self._tls(authority))
        try:
            with closing(connection):
                connection.request("GET", f"/api/v1/nodes?{urlencode(query)}", headers=headers)
                with connection.getresponse() as answer:
                    status = answer.status
                    body = answer.read(BODY_SIZE_MAX)
        except ssl.SSLCertVerificationError as error:
            raise ApiServerError(f"its certificate is not accepted: {error.verify_message}") from None
        except (OSError, HTTPException, UnicodeError) as error:
            raise ApiServerError(_line(getattr(error, "strerror", None) or str(error))) from None
        if status != HTTPStatus.OK:
            raise ApiServerError(f"it answered {status}{_reason(body)}")
        try:
            return json.decode(body, type=kind)
        except (DecodeError, UnicodeError) as error:
            raise ApiServerError(f"its answer is not a list of Nodes: {_line(str(error))}") from None

    def _tls(self, authority: bytes) -> ssl.SSLContext:
        """Trust what kubectl trusts: each readable certificate of the file, even if it is not a root."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        for certificate in CERTIFICATE.findall(authority):
            with suppress(ssl.SSLError):
                context.load_verify_locations(cadata=certificate.decode())
        if not context.cert_store_stats()["x509"]:
            raise ApiServerError(f"{self._account / 'ca.crt'} does not contain a certificate")
        return context

    def _read(self, name: str) -> bytes:
        try:
            return (self._account / name).read_bytes()
        except OSError as error:
            raise ApiServerError(f"cannot read {self._account / name}: {error.strerror}") from None


def _reason(body: bytes) -> str:
    try:
        return f": {_line(json.decode(body, type=_Status).message)}"
    except DecodeError, UnicodeError:
        return ""


def _line(text: str) -> str:
    return "".join(filter(str.isprintable, " ".join(text[:REASON_LENGTH_MAX].split())))
