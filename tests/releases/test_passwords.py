"""A password file gives the key that it gave in the release before, so that no upgrade locks a host out.

A file whose encoding that release has guessed is refused, and the advice leads to the same key.
"""

import json
import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

import pytest
from release import LATEST, Release

pytestmark = pytest.mark.long


PRINT_PASSWORDS = """
import hashlib, json, locale, sys
from pathlib import Path
from ringipam import Config, RequestError
from ringipam.node import tls

def cheap_scrypt(password, **settings):
    given.append((password.hex(), repr(settings)))
    return bytes(32)

hashlib.scrypt = cheap_scrypt
found = {}
for file in Path(sys.argv[1]).glob("*.password"):
    given = []
    try:
        tls.contexts(Config("10.0.0.0/24", password_file=file, data_dir=sys.argv[1]))
        found[file.stem] = given
    except RequestError as error:
        found[file.stem] = error.message
print(json.dumps([locale.getpreferredencoding(), found]))
"""
"""Prints the locale's encoding, and for each file all that its keys are derived from, or why it is refused."""

TEXTS = {
    "ascii": "correct horse\r\n",
    "umlaut": "Büro\u00a0im Süden\n",
    "euro first": "€ for a horse\nbattery staple\n",
    "polish": "hasło-tajne\n",  # in UTF-16 without a mark, this is valid UTF-8 too
    "zero byte first": "\u4e00 horse for all\n",
}
ENCODINGS = ("utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32")
FILES = {f"{name} in {encoding}": text.encode(encoding) for name, text in TEXTS.items() for encoding in ENCODINGS}
FILES["umlaut in latin-1"] = TEXTS["umlaut"].encode("latin-1")
FILES["umlaut in utf-16-be with a mark"] = f"\ufeff{TEXTS['umlaut']}".encode("utf-16-be")
FILES["umlaut in utf-32-be with a mark"] = f"\ufeff{TEXTS['umlaut']}".encode("utf-32-be")
FILES["ascii in utf-32-le"] = TEXTS["ascii"].encode("utf-32-le")
GUESSED = (
    "umlaut in latin-1",
    "umlaut in utf-16-le",
    "umlaut in utf-16-be",
    "euro first in utf-16-le",
    "euro first in utf-16-be",
)
"""The files that have no mark, and are not valid UTF-8."""
Keys = dict[str, object]


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("passwords")
    for name, data in FILES.items():
        (directory / f"{name}.password").write_bytes(data)
    return directory


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Release:
    return Release(LATEST, tmp_path_factory.mktemp("release"))


def keys(files: Path, environment: Mapping[str, str], locale: str, encoding: str) -> Keys:
    command = [sys.executable, "-P", "-X", "utf8=0", "-c", PRINT_PASSWORDS, str(files)]
    done = subprocess.run(command, env={**environment, "LC_ALL": locale}, capture_output=True, check=True, timeout=60)
    used, found = json.loads(done.stdout)
    assert used == encoding
    return dict(found)


@pytest.fixture(scope="module")
def today(files: Path) -> Keys:
    return keys(files, os.environ, "C.UTF-8", "UTF-8")


@pytest.fixture(scope="module")
def before(files: Path, release: Release) -> Keys:
    return keys(files, release.environment, "C.UTF-8", "UTF-8")


@pytest.mark.parametrize("name", [name for name in FILES if name not in GUESSED])
def test_valid_utf_8_and_a_file_with_a_mark_keep_their_keys(before: Keys, today: Keys, name: str) -> None:
    assert isinstance(today[name], list), today[name]
    assert today[name] == before[name]


@pytest.mark.parametrize("name", GUESSED)
def test_any_other_file_is_refused_with_advice_that_keeps_its_key(before: Keys, today: Keys, name: str) -> None:
    text = name.partition(" in ")[0]

    assert str(today[name]).endswith("it is not text in UTF-8: save it as UTF-8 without a byte order mark")
    assert today[f"{text} in utf-8"] == before[name]
    assert today[f"{text} in utf-8-sig"] != before[name]


def test_the_locale_c_changes_no_key(files: Path, today: Keys) -> None:
    assert keys(files, os.environ, "C", "ANSI_X3.4-1968") == today


@pytest.mark.needs("localedef")
@pytest.mark.skipif(not Path("/usr/share/i18n/locales").exists(), reason="needs the sources of locales")
def test_a_locale_with_latin_1_changes_no_key_and_no_refusal(files: Path, today: Keys, tmp_path: Path) -> None:
    subprocess.run(["localedef", "-i", "en_US", "-f", "ISO-8859-1", str(tmp_path / "latin")], check=True)

    assert keys(files, {**os.environ, "LOCPATH": str(tmp_path)}, "latin", "ISO-8859-1") == today


START = """
import sys
from ringipam import Config
from ringipam.node import tls

pair = tls.contexts(Config("10.0.0.0/24", password_file=f"{sys.argv[1]}/password", data_dir=sys.argv[1]))
sys.exit(tls.refusal_reason(pair))
"""


def test_an_upgrade_and_a_downgrade_keep_the_certificate(release: Release, tmp_path: Path) -> None:
    (tmp_path / "password").write_text("correct horse")

    def kept_after_start(environment: Mapping[str, str]) -> bytes:
        subprocess.run([sys.executable, "-P", "-c", START, tmp_path], env=environment, check=True, timeout=60)
        return (tmp_path / "tls/node.pem").read_bytes()

    first, upgraded, downgraded = map(kept_after_start, (release.environment, os.environ, release.environment))

    assert upgraded.partition(b"\n")[2] == first
    assert downgraded == upgraded
