"""node.pem has a copy of the CA certificate, which counts only if the present password has sealed it."""

import errno
import subprocess
import sys
from pathlib import Path

import pytest

from ringipam.errors import StoreError
from ringipam.model.config import Config
from ringipam.node import certificates, tls


@pytest.fixture(autouse=True)
def cheap_passwords(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tls, "SCRYPT_COST", 16)


def start(directory: Path, *passwords: str) -> tls.Contexts:
    directory.mkdir(exist_ok=True)
    (directory / "password").write_text("\n".join(passwords))
    pair = tls.contexts(Config("10.0.0.0/8", data_dir=directory, password_file=directory / "password"))
    assert pair is not None
    return pair


def trusted(pair: tls.Contexts) -> list[bytes]:
    return pair[0].get_ca_certs(binary_form=True)


def ca_of(password: str) -> bytes:
    return certificates.ca_certificate(tls._ca_secret(password.encode()))


def kept(directory: Path) -> bytes:
    """Return all that a thief of the disk gets."""
    [file] = (directory / "tls").iterdir()
    return file.read_bytes()


def without_the_copy(content: bytes) -> bytes:
    return content.partition(b"\n")[2]


def fill_the_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(path: Path, content: bytes) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(tls, "replace_file", refuse)


def test_a_restart_makes_no_certificate_and_writes_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    first = start(tmp_path, "ours")
    for module, name in ((certificates, "ca_certificate"), (certificates, "issue"), (tls, "replace_file")):
        monkeypatch.setattr(module, name, lambda *_: pytest.fail("the restart has made something anew"))

    second = start(tmp_path, "ours")

    assert tls.refusal_reason((first[0], second[1])) is None


@pytest.mark.parametrize("has_our_seal", [False, True])
def test_the_file_of_another_password_makes_the_node_trust_nobody_else(tmp_path: Path, has_our_seal: bool) -> None:
    start(tmp_path / "a", "ours")
    stranger = start(tmp_path / "b", "theirs")
    planted = kept(tmp_path / "b")
    if has_our_seal:
        end = len(tls.SEALED_CA_PREFIX) + 2 * tls.SEAL_SIZE
        planted = kept(tmp_path / "a")[:end] + planted[end:]
    (tmp_path / "a/tls/node.pem").write_bytes(planted)

    pair = start(tmp_path / "a", "ours")

    assert trusted(pair) == [ca_of("ours")]
    assert tls.refusal_reason(pair) is None
    assert tls.refusal_reason((pair[0], stranger[1])) is not None


@pytest.mark.parametrize(
    "line",
    [b"", tls.SEALED_CA_PREFIX + b"\n", tls.SEALED_CA_PREFIX + b"00\n", tls.SEALED_CA_PREFIX + b"\xff no digits\n"],
)
def test_a_missing_or_damaged_copy_is_made_again_and_the_certificate_stays(tmp_path: Path, line: bytes) -> None:
    start(tmp_path, "ours")
    whole = kept(tmp_path)
    (tmp_path / "tls/node.pem").write_bytes(line + without_the_copy(whole))

    assert trusted(start(tmp_path, "ours")) == [ca_of("ours")]
    assert kept(tmp_path) == whole


def test_a_sealed_copy_does_not_vouch_for_the_certificate_beside_it(tmp_path: Path) -> None:
    start(tmp_path / "a", "ours")
    start(tmp_path / "b", "theirs")
    line = kept(tmp_path / "a").splitlines(keepends=True)[0]
    (tmp_path / "a/tls/node.pem").write_bytes(line + without_the_copy(kept(tmp_path / "b")))

    assert tls.refusal_reason(start(tmp_path / "a", "ours")) is None


def test_only_the_password_of_the_certificate_leaves_a_trace_on_disk(tmp_path: Path) -> None:
    start(tmp_path, "old")
    alone = kept(tmp_path)

    assert set(trusted(start(tmp_path, "old", "new"))) == {ca_of("old"), ca_of("new")}
    assert kept(tmp_path) == alone

    start(tmp_path, "new", "old")

    assert ca_of("new").hex().encode() in kept(tmp_path)
    assert ca_of("old").hex().encode() not in kept(tmp_path)
    assert tls._ca_secret(b"new").hex().encode() not in kept(tmp_path)


def test_a_full_disk_prevents_only_a_start_that_needs_a_new_certificate(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    start(tmp_path, "ours")
    (tmp_path / "tls/node.pem").write_bytes(without_the_copy(kept(tmp_path)))
    fill_the_disk(monkeypatch)

    assert tls.refusal_reason(start(tmp_path, "ours")) is None
    with pytest.raises(StoreError, match="No space left"):
        start(tmp_path, "another")


CHANGE_WITHOUT_THE_LIBRARY = """
import sys, time, trio
from pathlib import Path
from ringipam import Config
from ringipam.node import credentials, tls

tls.SCRYPT_COST = 16
password = Path(sys.argv[1], "password")
running = credentials.Credentials(Config("10.0.0.0/8", data_dir=sys.argv[1], password_file=password), time.time)
before = running.pair
assert "cryptography" not in sys.modules
sys.modules["cryptography"] = None
password.write_text("another password")
for _ in range(2):
    trio.run(running._rotated.look, trio.to_thread.run_sync)
assert running.pair is before
print(running.warnings()[0])
"""


def test_a_node_whose_library_was_removed_keeps_its_credentials_and_asks_for_a_restart(tmp_path: Path) -> None:
    start(tmp_path, "ours")
    before = kept(tmp_path)

    warning = subprocess.check_output([sys.executable, "-c", CHANGE_WITHOUT_THE_LIBRARY, tmp_path], text=True)

    assert "the old ones stay in use: cannot load the library cryptography" in warning
    assert "restart ringipam" in warning
    assert kept(tmp_path) == before
