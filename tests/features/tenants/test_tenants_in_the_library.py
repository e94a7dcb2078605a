"""A tenant's program learns what its guests need, and can tell a token that has ended from other errors."""

from contextlib import closing

import pytest
from daemons import until
from tenant_daemons import PLAN, SHARED, Served

from ringipam import Client, ForbiddenError, NotFoundError, UnauthorizedError


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    with closing(Served(tmp_path_factory.mktemp("library"), SHARED)) as served:
        yield served.with_tenants()


def test_a_tenant_learns_the_settings_of_its_own_leases_only(served):
    ours = {"cidr": "10.32.1.0/24", "gateway": "10.32.1.254", "dns": ["10.9.0.53"]}
    served.operator.apply(PLAN | {"pool": PLAN["pool"] | {"acme-1": ours}})
    outside = served.operator.allocate("acme/outside")
    with (
        Client(served.url, token=served.token("allocate", "acme")) as acme,
        Client(served.url, token=served.token("read", "acme")) as reader,
        Client(served.url, token=served.token("allocate", "globex")) as globex,
    ):
        lease, theirs = acme.allocate("vm", pool="acme-1"), globex.allocate("db")

        found = acme.guest(lease)

        assert (found["id"], found["gateway"], found["name_servers"]) == ("acme/vm", "10.32.1.254", ["10.9.0.53"])
        assert found == reader.guest("vm") == served.operator.guest("acme/vm")
        assert acme.leases(match="v?", pool="acme-1") == [lease]
        with pytest.raises(ForbiddenError):
            acme.plan()
        for foreign in theirs, outside:
            with pytest.raises(NotFoundError):
                acme.guest(foreign)


def test_a_revoked_or_expired_token_is_unauthorized(served):
    revoked = served.operator.add_token("revoked", "allocate")
    expired = served.operator.add_token("expired", "allocate", expires_in=1)
    served.operator.revoke_token(revoked["id"])
    until("a token has expired", lambda: any(one["expired"] for one in served.operator.tokens()["tokens"]), 30)

    for made in revoked, expired:
        with Client(served.url, token=made["token"]) as client, pytest.raises(UnauthorizedError, match="revoked"):
            client.allocate("web")
    assert served.operator.lookup("web") == []
