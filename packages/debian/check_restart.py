"""Fails with the reason if this version would refuse the options or the password file of a running daemon.

    python check_restart.py PID

postinst then leaves that daemon running, as it would not come back from a restart.
"""

import os
import sys
from pathlib import Path

from ringipam.cli import build_parser
from ringipam.cli.launch import given_settings
from ringipam.errors import RequestError
from ringipam.model.config_file import load_config
from ringipam.node.passwords import read_passwords


def check(process: Path) -> None:
    os.chdir(process / "cwd")
    words = os.fsdecode((process / "cmdline").read_bytes()).removesuffix("\0").split("\0")
    options = build_parser(["launch"]).parse_args(words[words.index("launch") :])
    config = load_config(*given_settings(options))
    if config.password_file is not None:
        read_passwords(config.password_file)


if __name__ == "__main__":
    try:
        check(Path("/proc", sys.argv[1]))
    except RequestError as error:
        sys.exit(f"ringipam: {error.message}")
