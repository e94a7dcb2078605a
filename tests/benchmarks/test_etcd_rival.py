"""Only an etcd that syncs before it answers is a rival."""

from pathlib import Path

import pytest

from benchmarks.rivals import etcd


def install_etcd(directory: Path, monkeypatch: pytest.MonkeyPatch, printed: str) -> None:
    (directory / "etcd").write_text(f"#!/bin/sh\necho '{printed}'\n")
    (directory / "etcd").chmod(0o755)
    monkeypatch.setenv("PATH", str(directory))


@pytest.mark.parametrize(("version", "needed"), [("3.3.25", "3.4.23"), ("3.4.16", "3.4.23"), ("3.5.4", "3.5.5")])
def test_an_etcd_that_answers_before_its_sync_is_refused(
    version: str, needed: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    install_etcd(tmp_path, monkeypatch, f"etcd Version: {version}")

    assert etcd.missing() == f"etcd {version} may answer before its sync; install {needed} or later"


@pytest.mark.parametrize("version", ["3.4.23", "3.5.5", "3.5.16", "3.6.0"])
def test_a_durable_etcd_takes_part(version: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install_etcd(tmp_path, monkeypatch, f"etcd Version: {version}")

    assert (etcd.missing(), etcd.version()) == ("", version)


def test_an_etcd_that_names_no_version_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install_etcd(tmp_path, monkeypatch, "unknown flag")

    assert etcd.missing() == f"{tmp_path}/etcd does not name its version"
