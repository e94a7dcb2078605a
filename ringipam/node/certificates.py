"""Makes the certificates that follow from a shared password, and reads the dates of others.

The library for that takes 11 MiB, so it is loaded only when one of these functions is called. A start with an unchanged
password calls none of them (tls.py).
"""

__lazy_modules__ = [
    "cryptography",
    "cryptography.hazmat.primitives.asymmetric.ed25519",
    "cryptography.hazmat.primitives.serialization",
    "cryptography.x509.oid",
]

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from ringipam.errors import RequestError

Validity = tuple[str, datetime, datetime]
"""A description of a certificate, and the start and end of its validity."""

# A long period, as clocks differ, and a host may boot without knowing the time.
VALID_FROM = datetime(2000, 1, 1, tzinfo=UTC)
VALID_UNTIL = datetime(2099, 12, 31, tzinfo=UTC)

CA_NAME = "ringipam shared password"


@contextmanager
def _loading_late() -> Iterator[None]:
    """A password can change months after the start. By then, an upgrade may have replaced the library's files."""
    try:
        yield
    except (ImportError, AttributeError) as error:
        raise RequestError(
            f"cannot load the library cryptography ({error}): restart ringipam if it was upgraded since its start"
        ) from None


@_loading_late()
def ca_certificate(ca_secret: bytes) -> bytes:
    """Return the CA certificate in DER format. Raises RequestError.

    It is identical on all nodes: all of its fields are fixed, and Ed25519 signatures are deterministic.
    """
    key = Ed25519PrivateKey.from_private_bytes(ca_secret)
    certificate = (
        _builder(CA_NAME, key.public_key(), serial=1)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_key_usage(signs_certificates=True), critical=True)
        .sign(key, None)
    )
    return certificate.public_bytes(Encoding.DER)


@_loading_late()
def issue(name: str, ca_secret: bytes) -> bytes:
    """Return a node's certificate and its new key, in PEM format. Raises RequestError."""
    ca_key = Ed25519PrivateKey.from_private_bytes(ca_secret)
    key = Ed25519PrivateKey.generate()
    usages = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
    issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(ca_key.public_key())
    certificate = (
        _builder(name, key.public_key(), serial=x509.random_serial_number())
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(signs_certificates=False), critical=True)
        .add_extension(usages, critical=False)
        .add_extension(issuer, critical=False)
        .sign(ca_key, None)
    )
    secret = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return certificate.public_bytes(Encoding.PEM) + secret


def validities(pem: str, source: str) -> Iterator[Validity]:
    """Yield the validity of each certificate in a text that OpenSSL has accepted."""
    try:
        found = x509.load_pem_x509_certificates(pem.encode())
    except ValueError:  # the text is usable all the same
        return
    for certificate in found:
        what = f"the certificate {certificate.subject.rfc4514_string()} in {source}"
        yield what, certificate.not_valid_before_utc, certificate.not_valid_after_utc


def _name(common_name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def _builder(subject: str, key: Ed25519PublicKey, serial: int) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(_name(subject))
        .issuer_name(_name(CA_NAME))
        .public_key(key)
        .serial_number(serial)
        .not_valid_before(VALID_FROM)
        .not_valid_after(VALID_UNTIL)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _key_usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
