"""A password file gives the key that it gave in the release before, so that no upgrade locks a host out."""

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
    except RequestError:
        pass
print(json.dumps([locale.getpreferredencoding(), found]))
"""
"""Prints the locale's encoding, and for each file that is accepted, all that its keys are derived from."""

TEXTS = {
    "ascii": "correct horse\r\n",
    "umlaut": "Büro\u00a0im Süden\n",
    "euro first": "€ for a horse\nbattery staple\n",
    "zero byte first": "\u4e00 horse for all\n",
}
ENCODINGS = ("utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32")
FILES = {f"{name} in {encoding}": text.encode(encoding) for name, text in TEXTS.items() for encoding in ENCODINGS}
FILES["umlaut in utf-16-be with a mark"] = f"\ufeff{TEXTS['umlaut']}".encode("utf-16-be")
LATIN_1 = "umlaut in latin-1"
Keys = dict[str, object]


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("passwords")
    for name, data in {**FILES, LATIN_1: TEXTS["umlaut"].encode("latin-1")}.items():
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


@pytest.mark.parametrize(("locale", "encoding"), [("C.UTF-8", "UTF-8"), ("C", "ANSI_X3.4-1968")])
def test_every_file_keeps_its_key(files: Path, release: Release, today: Keys, locale: str, encoding: str) -> None:
    before = keys(files, release.environment, locale, encoding)

    assert before.keys() == FILES.keys()
    assert before == {name: today[name] for name in FILES}
    assert keys(files, os.environ, locale, encoding) == today


@pytest.mark.needs("localedef")
@pytest.mark.skipif(not Path("/usr/share/i18n/locales").exists(), reason="needs the sources of locales")
def test_under_latin_1_a_file_in_that_encoding_keeps_its_key_and_the_others_get_that_of_all_hosts(
    files: Path, release: Release, today: Keys, tmp_path: Path
) -> None:
    subprocess.run(["localedef", "-i", "en_US", "-f", "ISO-8859-1", str(tmp_path / "latin")], check=True)
    locales = {"LOCPATH": str(tmp_path)}

    before = keys(files, {**release.environment, **locales}, "latin", "ISO-8859-1")

    for name in (LATIN_1, "ascii in utf-8", "ascii in utf-16-le", "ascii in utf-16-be"):
        assert today[name] == before[name], name
    assert keys(files, {**os.environ, **locales}, "latin", "ISO-8859-1") == today
