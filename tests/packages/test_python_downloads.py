"""A file of the package's Python is fetched once, and is used only with its checksum."""

import hashlib
from pathlib import Path

import pytest

from packages import python
from packages.tools import BuildError

CONTENT = b"an interpreter"
CHECKSUM = hashlib.sha256(CONTENT).hexdigest()


@pytest.fixture
def published(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    return tmp_path / "python.conda"


def test_a_file_is_fetched_only_once(published: Path) -> None:
    published.write_bytes(CONTENT)
    python.download(published.as_uri(), CHECKSUM)
    published.unlink()

    assert python.download(published.as_uri(), CHECKSUM).read_bytes() == CONTENT


def test_a_file_with_another_checksum_is_refused_and_not_kept(published: Path) -> None:
    published.write_bytes(CONTENT[:5])
    with pytest.raises(BuildError, match="does not have the checksum"):
        python.download(published.as_uri(), CHECKSUM)

    published.write_bytes(CONTENT)
    assert python.download(published.as_uri(), CHECKSUM).read_bytes() == CONTENT


def test_a_build_without_a_network_is_told_where_to_put_the_file(published: Path) -> None:
    with pytest.raises(BuildError, match=f"put that file into {published.parent}/cache/ringipam"):
        python.download(published.as_uri(), CHECKSUM)


def test_both_architectures_have_the_same_python_and_libraries() -> None:
    amd64, arm64 = ([name.rsplit("-", 2)[0] for name in pins] for pins in python.PINS.values())

    assert amd64 == arm64
    for pins in python.PINS.values():
        assert any(name.startswith(f"python-{python.VERSION}.") for name in pins)
