"""Runs `import --dry-run` on a text."""

import json
import re
import shlex
from pathlib import Path
from typing import Any

from running import Run


def planned(run: Run, path: Path, *options: str) -> dict[str, Any]:
    done = run("import", path, "--dry-run", "--json", *options)
    assert done.out, done.err
    return dict(json.loads(done.out))


def addresses(plan: dict[str, Any]) -> list[str]:
    assert plan["problems"] == []
    return [
        f"{one['becomes']} {one['address']} {one['id']} {one['labels'].get('description', '')}".strip()
        for one in plan["addresses"]
    ]


def saved(tmp_path: Path, text: str) -> Path:
    (tmp_path / "file").write_text(text, encoding="utf-8")
    return tmp_path / "file"


def instance(settings: str = "", addresses: str = "203.0.113.1") -> str:
    return f"vrrp_instance a {{\n{settings}\nvirtual_ipaddress {{\n{addresses}\n}}\n}}\n"


def notes(plan: dict[str, Any]) -> str:
    return "\n".join(note["text"] for note in plan["notes"])


def proposed(output: str, start: str) -> list[str]:
    """The arguments of the first command in backticks that begins with `ringipam START`."""
    return shlex.split(re.search(rf"`ringipam ({start}[^`]*)`", output)[1])
