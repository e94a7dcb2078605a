"""Fields that several requests and reports have."""

from collections.abc import Mapping
from typing import Annotated

from msgspec import Meta

from ringipam.api.request import Outer
from ringipam.errors import RequestError
from ringipam.model.address import Address, parse_listed
from ringipam.model.lease import ALSO_ON, DESCRIPTION, TICKET, VIA, check_description, check_labels
from ringipam.model.times import TIMEOUT_S, TIMEOUT_S_MAX, check_timeout


def own_labels(labels: object) -> dict[str, str]:
    """Return labels that a user may set, or raise RequestError."""
    if isinstance(labels, Mapping):
        note = labels.get(DESCRIPTION)
        if isinstance(note, str):
            labels = {**labels, DESCRIPTION: check_description(note)}
    found = check_labels(labels)
    if ours := found.keys() & {TICKET, ALSO_ON}:
        raise RequestError(f"the label {min(ours)} is set by the daemon")
    if found.get(VIA) == "":
        raise RequestError(f"the label {VIA} names an integration, and cannot be empty")
    return found


Text = Annotated[str, Outer()]
Switch = Annotated[bool, Outer()]
AddressField = Annotated[int, Outer(check=parse_listed, type=str, also=Address)]
PoolName = Annotated[str, Outer("The name of a pool of the address plan, instead of a subnet.")]
DryRun = Annotated[bool, Outer("Change nothing, only show what would be done.")]
Labels = Annotated[
    Mapping[str, str], Outer("Stored with the lease, for the caller's own use.", own_labels, dict[str, str], default={})
]
Timeout = Annotated[
    int,
    Outer(
        "Maximum wait in seconds.",
        lambda seconds: max(1, round(check_timeout(seconds) * 1000)),
        Annotated[float, Meta(gt=0, le=TIMEOUT_S_MAX)],
        name="timeout_s",
        parameter="timeout",
        default=TIMEOUT_S,
    ),
]

Time = Annotated[str, Meta(extra_json_schema={"format": "date-time"})]
