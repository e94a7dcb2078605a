"""The stored source of a release is that of its commit."""

import io
import lzma
import subprocess
import tarfile

import pytest
from add import PATHS, git
from release import FIRST, HERE, LATEST, SOURCE


def files(source: bytes) -> dict[str, bytes | None]:
    with tarfile.open(fileobj=io.BytesIO(source)) as opened:
        entries = {entry.name: opened.extractfile(entry) for entry in opened}
        return {name: None if content is None else content.read() for name, content in entries.items()}


@pytest.mark.parametrize("release", [FIRST, LATEST])
def test_an_archive_has_the_source_of_its_commit(release: str) -> None:
    stored = lzma.decompress((HERE / release / SOURCE).read_bytes())
    with tarfile.open(fileobj=io.BytesIO(stored)) as opened:
        commit = opened.pax_headers["comment"]

    assert commit.startswith(release)
    assert "ringipam/__init__.py" in files(stored)
    is_known = (
        subprocess.run(["git", "cat-file", "-e", commit], cwd=HERE, stderr=subprocess.DEVNULL, check=False).returncode
        == 0
    )
    if is_known:  # a checkout without history has the archive alone
        paths = [path for path in PATHS if path in files(stored)]  # the first release has no simulator
        assert files(stored) == files(git("archive", commit, *paths))
