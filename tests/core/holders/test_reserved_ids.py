"""Ids under which ringipam itself has addresses cannot be used, or given up, by anybody else."""

import pytest

from ringipam.api.leases import Allocate, AllocateAll, ClaimAddress
from ringipam.api.request import Verb
from ringipam.errors import RequestError


@pytest.mark.parametrize(
    "holder", ["group:db", "gateway:10.0.0.0/24", "user:", "machine:", "machine:db@site2", "machine:@02:00:5e:00:00:01"]
)
@pytest.mark.parametrize(
    ("kind", "arguments"),
    [
        (Allocate, {}),
        (AllocateAll, {"subnets": ["10.0.0.0/24"]}),
        (ClaimAddress, {"address": "10.0.0.9", "len_": "24"}),
    ],
    ids=["allocate", "allocate-several", "claim"],
)
def test_nobody_gets_an_address_under_an_id_that_ringipam_uses_itself(
    holder: str, kind: type[Verb], arguments: dict[str, object]
) -> None:
    with pytest.raises(RequestError):
        kind.operation.parse({"id": holder, **arguments})
