"""Finds the other programs of this host."""

import os
import shutil


def find_program(name: str) -> str | None:
    """Return the path of a program. It may be in a directory that `sudo` or `su` has left out of PATH."""
    return shutil.which(name, path=f"{os.environ.get('PATH', os.defpath)}:/usr/local/bin:/usr/sbin:/sbin")
