"""Reads the boot id, which changes at each boot of the host. Containers of an earlier boot are gone."""

from pathlib import Path

BOOT_ID = Path("/proc/sys/kernel/random/boot_id")


def boot_id(path: Path = BOOT_ID) -> str:
    """Return the kernel's boot id, or "" if it cannot be read."""
    try:
        return path.read_text().strip()
    except OSError, UnicodeDecodeError:
        return ""
