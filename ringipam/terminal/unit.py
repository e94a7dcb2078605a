"""The systemd unit that runs this installation's daemon."""

import shlex
import shutil
import sys
from pathlib import Path

HIDDEN = "/root", "/home", "/run/user", "/tmp", "/var/tmp"
"""The directories that the unit hides (ProtectHome, PrivateTmp)."""
TEMPLATE = Path(__file__).parent.parent / "systemd/ringipam.service"
PROGRAM = "/usr/bin/ringipam"
"""The path of the program in the template."""


def unit_text() -> str:
    return TEMPLATE.read_text().replace(f"ExecStart={PROGRAM} ", f"ExecStart={shlex.join(program())} ")


def unit_problem() -> str:
    """Return why the unit cannot start this installation, or ""."""
    for path in (sys.argv[0], sys.executable, Path(sys.executable).resolve()):
        if hidden := next((directory for directory in HIDDEN if Path(path).absolute().is_relative_to(directory)), ""):
            problem = f"the unit cannot start {path}, as it hides {hidden} from the daemon"
            return f"{problem}: install ringipam elsewhere, such as in /opt"
    return ""


def program() -> list[str]:
    """Return the command that starts this installation: its script, or `python -m ringipam` if there is none."""
    if Path(sys.argv[0]).name == "ringipam" and (found := shutil.which(sys.argv[0])):
        return [str(Path(found).absolute())]
    return [sys.executable, "-m", "ringipam"]
