"""Writes docs/examples/ringipam-daemonset.yaml from the Helm chart. It needs `helm`, but no cluster."""

import os
import re
import subprocess
from pathlib import Path

ROOT = Path(__file__).parents[2]
CHART = ROOT / "charts/ringipam"
MANIFEST = ROOT / "docs/examples/ringipam-daemonset.yaml"
COMMAND = ".venv/bin/python docs/tools/manifest.py"
VALUES = ("--set-literal=init=seed=node1,node2", "--set=existingSecret=ringipam")

# The placeholder is a comment, so that a new manifest cannot replace the password of a running ring.
HEAD = f"""\
# The network of a Kubernetes cluster: on every node ringipam's daemon, and its CNI plugin. See docs/kubernetes.md.
# `{COMMAND}` writes this file from charts/ringipam.
#
# Change before you apply it: the password and `init`.
apiVersion: v1
kind: Secret
metadata:
  name: ringipam
  namespace: kube-system
stringData:
  # For a new cluster, remove the "#" below and choose a password. Without this line, the present password stays.
  # password: change me
"""


def template(*options: str) -> subprocess.CompletedProcess[str]:
    """Run `helm template` on the chart."""
    command = ["helm", "template", "ringipam", str(CHART), "--namespace=kube-system", f"--kubeconfig={os.devnull}"]
    return subprocess.run([*command, *options], capture_output=True, text=True, check=False, timeout=60)


def current() -> str:
    """Return the manifest as it should be."""
    done = template(*VALUES)
    if done.returncode:
        raise SystemExit(done.stderr)
    # The checksum would be wrong after the first change by hand. Releases of Helm differ in their empty lines.
    text = re.sub(r"(?m)^(# Source: | +checksum/config: ).*\n", "", done.stdout)
    return HEAD + re.sub(r"\n+(---\n|\Z)", r"\n\1", text)


if __name__ == "__main__":
    MANIFEST.write_text(current())
