"""The program that container runtimes execute (ringipam.c), and its installation."""

from pathlib import Path

BIN_DIR, CONF_DIR = Path("/opt/cni/bin"), Path("/etc/cni/net.d")
"""Where runtimes look for plugins and for networks, unless they are configured otherwise."""
