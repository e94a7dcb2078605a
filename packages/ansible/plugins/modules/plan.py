"""The module `plan`. It runs `ringipam apply`, which merges, and warns of what a change takes from holders."""

from __future__ import annotations

import json
import re
from typing import Any

from ..module_utils.daemon import Daemon, DaemonError, run

DOCUMENTATION = """
module: plan
short_description: Change the address plan of all hosts
description:
  - Adds pools, groups and other tables to the address plan. Each table that you name is replaced as a whole.
  - All hosts share the plan, so run the task on one host, as with C(run_once).
author: The ringipam project
extends_documentation_fragment: ringipam.ringipam.daemon
options:
  plan:
    description: The tables, with the names and settings that the file of C(ringipam apply) has.
    type: dict
  toml:
    description: Instead of O(plan), the text of such a file.
    type: str
  replace:
    description:
      - Remove all tables that you do not name. The leases of a removed pool stay.
      - It is refused if it would remove a network.
    type: bool
    default: false
"""

EXAMPLES = """
- name: Add a pool
  ringipam.ringipam.plan:
    plan:
      pool:
        guests:
          cidr: 10.40.0.0/24
          gateway: 10.40.0.1

- name: Make a file the whole plan
  ringipam.ringipam.plan:
    toml: "{{ lookup('ansible.builtin.file', 'plan.toml') }}"
    replace: true
"""

RETURN = """
changes:
  description: Each table that changes, with its C(name), and its settings C(before) and C(after).
  returned: success
  type: list
  elements: dict
notes:
  description: What you should know about the changes.
  returned: success
  type: list
  elements: str
"""

OPTIONS = {"plan": {"type": "dict"}, "toml": {"type": "str"}, "replace": {"type": "bool", "default": False}}


def plan(daemon: Daemon, wanted: dict[str, Any], is_check: bool) -> dict[str, Any]:
    if wanted["plan"] is None and wanted["toml"] is None:
        raise DaemonError("give plan or toml", "bad_request")
    text = wanted["toml"] if wanted["plan"] is None else "\n".join(_pairs(wanted["plan"]))
    options = ["--dry-run" if is_check else "--yes"]
    if not wanted["replace"]:
        options.append("--merge")
    try:
        done = daemon.command("apply", "-", *options, stdin=text)
    except DaemonError as error:
        if wanted["plan"] is None:
            raise
        # The user has never seen the lines of this text.
        raise DaemonError(re.sub(r"^standard input(, line \d+)?: ", "", str(error)), error.code) from None
    for note in done["notes"]:
        daemon.warn(note)
    changes = done["changes"]
    diff = {}
    for side in ("before", "after"):
        diff[side] = {change["name"]: change[side] for change in changes if change[side] is not None}
    return {"changed": bool(changes), "changes": changes, "notes": done["notes"], "diff": diff}


def _pairs(table: dict[Any, Any]) -> list[str]:
    """Return the entries of a table in TOML, for which Python has no writer. A null is left out."""
    return [f"{_toml(str(key))} = {_toml(value)}" for key, value in table.items() if value is not None]


def _toml(value: object) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(_pairs(value)) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(_toml(element) for element in value if element is not None) + "]"
    return json.dumps(value, ensure_ascii=False, default=str).replace("\x7f", "\\u007f")


if __name__ == "__main__":
    run(plan, OPTIONS, mutually_exclusive=[("plan", "toml")])
