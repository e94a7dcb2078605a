"""The module `lease`. It uses HTTP, as no command allocates a `static` lease."""

from __future__ import annotations

import time
from collections.abc import Callable
from ipaddress import ip_address, ip_interface, ip_network
from typing import Any, Dict

from ..module_utils.daemon import Daemon, DaemonError, run

DOCUMENTATION = """
module: lease
short_description: Lease or release an address or a block
description:
  - Gives O(id) an address or a block. The same task on the same host gets the same one again.
  - An address has the class C(static), so C(ringipam reconcile) never releases it.
  - A lease belongs to the host on which the task runs. Only users and machines can be asked for on any host.
author: The ringipam project
extends_documentation_fragment: ringipam.ringipam.daemon
options:
  id:
    description: The holder. V(user:NAME) and V(machine:NAME) keep their address even if the host is lost.
    type: str
    required: true
  state:
    description:
      - V(absent) releases the leases of O(id) that fit the other options.
      - Each release names the number of its lease, so it cannot end a lease that was made meanwhile.
    type: str
    choices: [present, absent]
    default: present
  pool:
    description: The pool or network of the address or block.
    type: str
  subnet:
    description: The subnet of the address or block, as a CIDR.
    type: str
  block:
    description: Lease a whole block with this prefix length.
    type: int
  address:
    description: Exactly this address, as C(ADDRESS/LEN). With O(state=absent), the address alone is enough.
    type: str
  number:
    description:
      - With O(state=absent), release only the lease with this number, which RV(number) has returned.
      - Give it if O(id) may have got a new lease since, which must stay. An empty or null number is refused.
    type: str
    default: any
  description:
    description: A note for people. An empty text removes the note.
    type: str
  labels:
    description:
      - The labels of a new lease. A lease that exists keeps its labels.
      - Each value is a text or a number. A list or a table is refused, and a null is left out.
    type: dict
  timeout:
    description: The longest wait for an address, in seconds.
    type: float
    default: 30
"""

EXAMPLES = """
- name: Get an address for a virtual machine
  ringipam.ringipam.lease:
    id: machine:vm1
    pool: guests
  register: vm1

- name: Release it
  ringipam.ringipam.lease:
    id: machine:vm1
    number: "{{ vm1.number }}"
    state: absent
"""

RETURN = """
address:
  description: The address, or the first address of the block. In check mode, it is null if the lease is missing.
  returned: with O(state=present)
  type: str
  sample: 10.32.0.7
cidr:
  description: The address with its prefix length, or the block. It is null if RV(address) is.
  returned: with O(state=present)
  type: str
  sample: 10.32.0.7/12
number:
  description: The number of the lease, which is never reused. It is null if RV(address) is.
  returned: with O(state=present)
  type: str
lease:
  description: The lease, as the HTTP API shows it. It is null if RV(address) is.
  returned: with O(state=present)
  type: dict
guest:
  description:
    - The C(gateway), C(name_servers), C(search_domain) and C(mtu) for the holder, where they are known.
    - It is null for a block, and if RV(address) is.
  returned: with O(state=present)
  type: dict
released:
  description: The leases that were released.
  returned: with O(state=absent)
  type: list
  elements: dict
"""

OPTIONS = {
    "id": {"type": "str", "required": True},
    "state": {"type": "str", "choices": ["present", "absent"], "default": "present"},
    "pool": {"type": "str"},
    "subnet": {"type": "str"},
    "block": {"type": "int"},
    "address": {"type": "str"},
    "number": {"type": "str", "default": "any"},
    "description": {"type": "str"},
    "labels": {"type": "dict"},
    "timeout": {"type": "float", "default": 30},
}
PAUSE_S = 0.25
POOL_LOOKS = 20
"""The previous task may have made the pool on another host, whose news takes a moment."""

Json = Dict[str, Any]


def manage(daemon: Daemon, wanted: Json, is_check: bool) -> Json:
    _check(wanted)
    if wanted["number"] == "any":
        wanted = {**wanted, "number": None}
    if wanted["state"] == "absent":
        _await_certainty(daemon, wanted)
    held = daemon.ask("GET", "leases", id=wanted["id"])["leases"]
    if not (wanted["address"] or wanted["number"]):  # an id alone never means a device that another host has claimed
        host = daemon.ask("GET", "status")["peer"]["name"]
        held = [lease for lease in held if lease["class"] != "static" or lease["host"] == host]
    if wanted["state"] == "present":
        return _present(daemon, wanted, held, is_check)
    return _absent(daemon, wanted, held, is_check)


def _check(wanted: Json) -> None:
    for name in "id", "pool", "subnet", "address", "number":
        # It would widen a release to all leases of the id.
        if wanted[name] == "" or (name == "number" and wanted[name] in (None, "None")):
            raise DaemonError(f"{name} is empty", "bad_request")
    for name, parse in ("subnet", ip_network), ("address", ip_interface):
        try:
            parse(wanted[name] or "::")
        except ValueError as error:
            raise DaemonError(f"{name}: {error}", "bad_request") from None
    if wanted["state"] == "absent":
        return
    if wanted["id"] == "_":
        raise DaemonError("the id _ would get a new address in every run: choose another id", "bad_request")
    for name, value in (wanted["labels"] or {}).items():
        if isinstance(value, (list, dict)):
            raise DaemonError(f"the label {name} is a list or a table: give a text or a number", "bad_request")
    if wanted["number"] != "any":
        raise DaemonError("number is only for state: absent", "bad_request")
    if wanted["address"] and "/" not in wanted["address"]:
        raise DaemonError("address needs its prefix length, as in 10.32.0.77/12", "bad_request")


def _await_certainty(daemon: Daemon, wanted: Json) -> None:
    """Wait until the host knows its leases. A release of a number that no lease has tells that, and ends nothing."""
    due = time.monotonic() + wanted["timeout"]
    while True:
        try:
            daemon.ask("DELETE", "leases", wanted["id"], lease="0")
        except DaemonError as error:
            if error.code == "not_found" and error.already_done:
                return
            if error.code not in ("not_found", "not_ready"):
                raise
        if time.monotonic() >= due:
            raise DaemonError("this host does not know its leases yet: see `ringipam status`", "not_ready")
        time.sleep(PAUSE_S)


def _present(daemon: Daemon, wanted: Json, held: list[Json], is_check: bool) -> Json:
    looks = 1 if is_check else POOL_LOOKS
    pool = _pool(daemon, wanted["pool"], looks) if wanted["pool"] else None
    if is_check:
        before = next(filter(_is_answer(daemon, wanted, pool), held), None)
        found = before
        after = _foreseen(wanted, before)
    else:
        found = _request(daemon, wanted)
        before = next((lease for lease in held if lease["lease"] == found["lease"]), None)
        after = _shown(found)
    guest = None
    if found and found["class"] != "block":
        guest = daemon.ask("GET", "guest", id=found["id"], address=found["address"])
    return {
        "changed": _shown(before) != after,
        "diff": {"before": _shown(before), "after": after},
        "lease": found,
        "address": found and found["address"],
        "cidr": found and _cidr(found),
        "number": found and found["lease"],
        "guest": guest,
    }


def _request(daemon: Daemon, wanted: Json) -> Any:
    labels = {str(key): str(value) for key, value in (wanted["labels"] or {}).items() if value is not None}
    if wanted["description"] is not None:
        labels["description"] = wanted["description"]
    body = {"labels": labels, "timeout_s": wanted["timeout"]}
    if wanted["address"]:
        address = ip_interface(wanted["address"])
        return daemon.ask("PUT", "leases", wanted["id"], str(address.ip), str(address.network.prefixlen), body=body)
    body.update({name: wanted[name] for name in ("id", "pool", "subnet", "block") if wanted[name] is not None})
    return daemon.ask("POST", "leases", body={**body, "class": "static"})


def _is_answer(daemon: Daemon, wanted: Json, pool: str | None) -> Callable[[Json], bool]:
    """Return a test of whether the daemon would answer the request with a lease that exists."""
    if wanted["address"] or wanted["block"] is not None:
        return lambda lease: _fits(lease, wanted, pool)
    if wanted["pool"]:
        return lambda lease: lease["class"] != "block" and _fits(lease, wanted, pool)
    if wanted["subnet"]:
        subnets = [wanted["subnet"]]
    else:
        status = daemon.ask("GET", "status")
        subnets = status["subnet"].split()
        subnets += [iprange["range"] for iprange in status["ranges"] if iprange.get("state") == "draining"]
    return lambda lease: lease["class"] != "block" and ip_network(lease["subnet"]) in map(ip_network, subnets)


def _foreseen(wanted: Json, before: Json | None) -> Json:
    """Return what `_shown` would say after the request."""
    if before is None:
        place = wanted["pool"] or wanted["subnet"] or "the ranges"
        kind = "a free address" if wanted["block"] is None else f"a free /{wanted['block']}"
        after = {"id": wanted["id"], "address": wanted["address"] or f"{kind} of {place}"}
    else:
        after = _shown(before)
        if before["class"] == "container" and "ringipam.via" not in before["labels"]:
            after["class"] = "static"
    if wanted["description"] is not None:
        after["description"] = wanted["description"]
    return {key: value for key, value in after.items() if value}


def _absent(daemon: Daemon, wanted: Json, held: list[Json], is_check: bool) -> Json:
    pool = None
    if wanted["pool"] and held:
        pool = _pool(daemon, wanted["pool"], 1)
        if not pool:
            daemon.warn(f"there is no pool {wanted['pool']}, so {wanted['id']} keeps {', '.join(map(_cidr, held))}")
    ending = [lease for lease in held if _fits(lease, wanted, pool)]
    for lease in ending:
        # The daemon takes a release by number as proof that the engine has given the block up (safety.md S42).
        if command := lease["labels"].get("ringipam.returned-by"):
            message = f"a container engine issues the addresses of {_cidr(lease)} by itself: first run `{command}`"
            raise DaemonError(message, "bad_request")
    released = ending if is_check else [lease for lease in ending if _release(daemon, lease)]
    before = {_cidr(lease): _shown(lease) for lease in released}
    return {"changed": bool(released), "released": released, "diff": {"before": before, "after": {}}}


def _release(daemon: Daemon, lease: Json) -> bool:
    """Return False if somebody else was faster."""
    try:
        daemon.ask("DELETE", "leases", lease["id"], lease["address"], lease=lease["lease"])
    except DaemonError as error:
        if error.code != "not_found":
            raise
        return False
    return True


def _fits(lease: Json, wanted: Json, pool: str | None) -> bool:
    address = ip_address(lease["address"])
    return (
        wanted["number"] in (None, lease["lease"])
        and (not wanted["address"] or address == ip_interface(wanted["address"]).ip)
        and (not wanted["subnet"] or address in ip_network(wanted["subnet"]))
        and (not wanted["pool"] or (pool is not None and address in ip_network(pool)))
        and (wanted["block"] is None or (lease["class"], lease["prefix_len"]) == ("block", wanted["block"]))
    )


def _pool(daemon: Daemon, name: str, looks: int) -> str | None:
    """Return the CIDR of a pool, or None if this host knows no such pool."""
    for look in range(looks):
        if look > 0:
            time.sleep(PAUSE_S)
        if pool := daemon.ask("GET", "plan")["plan"].get("pool", {}).get(name):
            return str(pool["cidr"])
    return None


def _cidr(lease: Json) -> str:
    return f"{lease['address']}/{lease['prefix_len']}"


def _shown(lease: Json | None) -> Json:
    """Return the parts of a lease that a task can change."""
    if lease is None:
        return {}
    shown = {"id": lease["id"], "address": _cidr(lease), "class": lease["class"], "number": lease["lease"]}
    if description := lease["labels"].get("description"):
        shown["description"] = description
    return shown


if __name__ == "__main__":
    run(manage, OPTIONS, mutually_exclusive=[("pool", "subnet", "address"), ("block", "address")])
