"""Reads the table that `ringipam list --csv` and `--xlsx` write."""

from msgspec import DecodeError, json

from ringipam.errors import RequestError
from ringipam.features.importing.formats.sections import Table
from ringipam.features.importing.formats.titles import key_of
from ringipam.features.importing.found import Entry, Found, parse_mask
from ringipam.model.address import address_text, parse_address, parse_interface
from ringipam.model.lease import (
    ACTIVE,
    ALSO_ON,
    BLOCK,
    CONTAINER,
    GROUP,
    LASTING,
    MAC_LABEL,
    ROLE,
    SHARED_GATEWAY,
    STATE,
    STATIC,
    TICKET,
    TUNNEL,
    VIA,
    check_labels,
    machine_of,
    spare_pool,
)
from ringipam.model.mac import check_mac
from ringipam.terminal.output import unquoted_cell

EXPORTED = ("id", "address", "prefixlen", "class", "host", "labels")


def is_exported(table: Table) -> bool:
    keys = set(map(key_of, table.titles))
    return keys >= set(EXPORTED[:3]) and not keys.isdisjoint(EXPORTED[3:])


def read(table: Table, found: Found) -> None:
    keys = list(map(key_of, table.titles))
    if missing := [key for key in EXPORTED if key not in keys]:
        raise RequestError(f"{table.sheet}{table.line}: a list of leases needs its column {missing[0]}")
    found.format = "a list of leases"
    for number, row in table.rows:
        cells = dict.fromkeys(keys, "") | dict(zip(keys, map(unquoted_cell, row), strict=False))
        found.attempt(f"{table.sheet}{number}", _read_lease, f"{table.sheet}{number}", cells, found)


def _read_lease(place: str, cells: dict[str, str], found: Found) -> None:
    holder, class_ = cells["id"], cells["class"]
    try:
        labels = check_labels(json.decode(cells["labels"] or "{}"))
    except DecodeError, RecursionError:
        raise RequestError(f"the labels are not JSON: {cells['labels'][:80]!r}") from None
    if spare_pool(holder) and labels.get(STATE) == ACTIVE:
        if class_ == BLOCK:
            block = f"{cells['address']}/{cells['prefixlen']}"
            raise RequestError(f"services use the spare block {block}: claim each address in use on {cells['host']}")
        raise RequestError(f"a service uses the spare address {cells['address']}: claim it on {cells['host']}")
    if class_ == GROUP or spare_pool(holder):
        found.note(place, f"{holder} gets its address from the address plan")
        return
    if holder == TUNNEL:
        found.note(place, f"{cells['host'] or 'each host'} leases the address of its tunnel by itself")
        return
    if not holder or class_ not in (*LASTING, STATIC, BLOCK, CONTAINER):
        raise RequestError(f"not the id and class of a lease: {holder[:80]!r}, {class_[:80]!r}")
    if TICKET in labels or ALSO_ON in labels:
        raise RequestError(f"{cells['address']} is unique by routes: only its container can ask for it")
    address = parse_address(cells["address"])
    _, prefix_len = parse_interface(f"{address_text(address)}/{parse_mask(cells['prefixlen'])}")
    mac = check_mac(labels[MAC_LABEL]) if machine_of(holder) and labels.get(MAC_LABEL) else ""
    is_bound = class_ in (BLOCK, CONTAINER) or (VIA in labels and labels.get(ROLE) != SHARED_GATEWAY)
    host = cells["host"] if is_bound else ""
    claimed_on = cells["host"] if class_ == STATIC and VIA not in labels else ""
    class_ = STATIC if class_ in LASTING else class_  # the id tells that
    entry = Entry(place, address, prefix_len, mac=mac, id=holder, class_=class_, labels=labels)
    entry.host = host
    entry.claimed_on = claimed_on
    found.add(entry)
