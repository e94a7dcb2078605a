"""Where container runtimes look for CNI plugins and networks, unless they are configured otherwise."""

from pathlib import Path

BIN_DIR = Path("/opt/cni/bin")
CONF_DIR = Path("/etc/cni/net.d")
SUFFIXES = ".conf", ".conflist", ".json"
"""Of the files that runtimes take for networks."""
CONFLIST = "10-ringipam.conflist"
"""The network of `cni install`."""
