"""Two tenants use one cluster of two real daemons, and neither reaches or learns what the other has."""

import json
from contextlib import closing
from types import SimpleNamespace

import pytest
import tomli_w
from daemons import until
from ports import free_port
from tenant_daemons import PLAN, SHARED, Served

from ringipam import ForbiddenError, InUseError, NoSpaceError, NotFoundError, OutOfRangeError, RequestError

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    listen = f"127.0.0.1:{free_port()}"
    with closing(Served(tmp_path_factory.mktemp("h1"), SHARED, "--listen", listen, name="first-host")) as h1:
        h1.with_tenants()
        with closing(
            Served(tmp_path_factory.mktemp("h2"), SHARED, "--init", "observer", listen, name="second-host")
        ) as h2:
            token, other = h1.token(tenant="acme"), h1.token(tenant="globex")
            until(
                "h2 knows both tokens",
                lambda: all(h2.ask("GET", "/v1/leases", one).status == 200 for one in (token, other)),
                30,
            )
            with h1.client(token) as acme, h1.client(other) as globex, h2.client(token) as acme_on_h2:
                yield SimpleNamespace(h1=h1, h2=h2, token=token, acme=acme, globex=globex, acme_on_h2=acme_on_h2)


def test_both_tenants_allocate_web_and_one_releases_only_its_own(cluster):
    ours, theirs = cluster.acme.allocate("web"), cluster.globex.allocate("web")
    outside = cluster.h1.operator.allocate("acme/web")

    assert (ours.id, ours.class_, str(ours.subnet)) == ("acme/web", "static", "10.32.1.0/24")
    assert (theirs.id, str(theirs.subnet)) == ("globex/web", "10.32.2.0/24")
    assert cluster.acme.lookup("web") == cluster.acme.lookup("acme/web") == [ours]
    assert cluster.acme.release("web") == [ours]
    assert cluster.globex.lookup("web") == [theirs]
    assert cluster.h1.operator.lookup("acme/web") == [outside]
    for lease in theirs, outside:
        with pytest.raises(NotFoundError):
            cluster.acme.release(lease.id, lease=lease.lease)
    assert theirs not in cluster.h1.operator.reconcile([], older_than=0, dry_run=True)


def test_requests_in_another_pool_are_refused_alike_for_used_and_free_addresses(cluster):
    cluster.globex.claim("db", "10.32.2.76/24")
    before = cluster.h1.operator.leases(cluster=True)

    def answers(address):
        requests = [
            ("POST", "/v1/leases", {"id": "db", "subnet": f"{address}/30"}),
            ("POST", "/v1/leases", {"id": "db", "subnet": f"{address}/30", "block": 30}),
            ("POST", "/v1/leases/all", {"id": "db", "subnets": ["10.32.1.0/24", f"{address}/30"]}),
            ("PUT", f"/v1/leases/db/{address}/24", None),
            ("PUT", f"/v1/leases/db/10.32.1.9/24?address={address}", None),
            ("DELETE", f"/v1/leases/db/{address}", None),
            ("DELETE", f"/v1/leases/globex%2Fdb/{address}", None),
        ]
        found = [cluster.h1.ask(method, path, cluster.token, body) for method, path, body in requests]
        return [(one.status, one.text.replace(address, "ADDRESS")) for one in found]

    assert answers("10.32.2.76") == answers("10.32.2.80") == answers("10.99.0.4")
    assert {status for status, _ in answers("10.32.2.76")} == {403}
    for pool in "globex-1", "absent":
        with pytest.raises(ForbiddenError, match="is not one of your pools: they are acme-1, acme-2"):
            cluster.acme.allocate("db", pool=pool)
        assert cluster.h1.ask("GET", f"/v1/leases?pool={pool}", cluster.token).status == 403
    assert cluster.h1.operator.leases(cluster=True) == before


def test_list_and_usage_show_only_the_pools_of_the_tenant(cluster, capsys):
    cluster.globex.allocate("hidden")
    cluster.h1.operator.allocate("hidden")
    cluster.h1.operator.allocate("printer", pool="acme-1")
    cluster.acme_on_h2.allocate("shown-1")

    def run(*words):
        assert cluster.h1.command(*words, token=cluster.token) == 0
        return capsys.readouterr().out

    listed = json.loads(run("list", "--cluster", "--json"))["leases"]
    assert {"acme/shown-1", "printer"} <= {lease["id"] for lease in listed}
    assert all(lease["address"].startswith(("10.32.1.", "10.32.3.")) for lease in listed)
    assert "acme/shown-1" in run("list", "--cluster", "--id", "shown-*")
    assert run("list", "--cluster", "--id", "*hidden") == ""
    usage = json.loads(run("usage", "--json"))["usage"]
    assert [(area["pool"], area["hosts"]) for area in usage] == [("acme-1", []), ("acme-2", [])]
    assert "globex" not in run("usage") + run("list", "--cluster")
    with pytest.raises(NotFoundError):
        cluster.acme.release("printer")


def test_an_operator_sees_the_tenant_of_a_pool_in_usage_and_why(cluster, capsys):
    assert cluster.h1.command("usage") == 0
    rows = [line.split() for line in capsys.readouterr().out.splitlines()]
    assert {row[0]: row[-1] for row in rows if row[0].endswith("-1")} == {"acme-1": "acme", "globex-1": "globex"}

    assert cluster.h1.command("why", "10.32.2.200") == 0
    assert "tenant   globex\n" in capsys.readouterr().out


def test_errors_name_no_other_holder_and_no_host_but_the_audit_log_does(cluster):
    for number in 1, 2:
        cluster.h1.operator.claim(f"secret-{number}", f"10.32.3.{number}/30")

    for client in cluster.acme, cluster.acme_on_h2:
        with pytest.raises(InUseError) as used:
            client.claim("x", "10.32.3.1/30")
        with pytest.raises(NoSpaceError) as full:
            client.allocate("x", pool="acme-2")
        for error in used.value, full.value:
            assert not error.details
            assert "secret" not in error.message
            assert "-host" not in error.message

    assert "10.32.3.1 is in use by secret-1 on first-host" in [line["detail"] for line in cluster.h1.audit()[0]]


def test_a_user_works_from_any_host_and_a_plain_id_where_it_was_issued(cluster):
    bob, plain = cluster.acme.allocate("user:bob"), cluster.acme.allocate("plain")

    assert bob.id == "user:acme/bob"
    assert cluster.globex.lookup("user:bob") == []
    assert cluster.acme_on_h2.allocate("user:bob").address == bob.address
    assert [lease.lease for lease in cluster.acme_on_h2.release("user:bob")] == [bob.lease]
    with pytest.raises(RequestError, match="was leased on first-host: release it there"):
        cluster.acme_on_h2.release(plain)
    assert cluster.acme.release(plain) == [plain]
    with pytest.raises(NotFoundError):
        cluster.acme.release(plain)


def test_blocks_and_several_subnets(cluster):
    block = cluster.acme.allocate("rack", block=28)
    both = cluster.acme.allocate_all("two", ["10.32.1.192/27", "10.32.1.224/27"])

    assert (block.id, block.class_, block.prefix_len) == ("acme/rack", "block", 28)
    assert str(block.address).startswith("10.32.1.")
    assert [(lease.id, lease.class_) for lease in both] == [("acme/two", "static")] * 2
    assert cluster.acme.release("two") == both
    assert cluster.acme.release("rack") == [block]
    with pytest.raises(OutOfRangeError, match=r"no blocks of /20 in 10\.32\.1\.0/24"):
        cluster.acme.allocate("rack", block=20)


def test_the_commands_work_with_a_token_of_a_tenant(cluster, capsys):
    def run(*words, host=cluster.h1):
        status = host.command(*words, token=cluster.token)
        return status, "".join(capsys.readouterr()).strip()

    assert run("claim", "cli", "10.32.1.150") == (0, "10.32.1.150/24")
    assert run("allocate", "cli") == run("lookup", "cli") == (0, "10.32.1.150/24")
    for command in "lookup", "release":
        status, text = run(command, "cli", host=cluster.h2)
        assert status == 1
        assert "cli has 10.32.1.150/24 on first-host" in text
    assert run("release", "cli", "10.32.1.150") == (0, "")
    assert run("release", "cli") == (1, "ringipam: no addresses for acme/cli")
    assert run("allocate", "--user", "eve")[0] == run("release", "--user", "eve")[0] == 0
    for words, cause in (
        (("claim", "cli", "10.32.2.5"), "10.32.2.5 lies outside your pools"),
        (("claim", "cli", "10.32.1.150/12"), "10.32.0.0/12 does not lie inside one of your pools"),
        (("allocate", "cli", "--subnet", "10.32.0.0/12"), "does not lie inside one of your pools"),
        (("allocate", "cli", "--label", "ringipam.via=cni"), "labels that begin with ringipam."),
        (("allocate", "--machine", "m"), "a tenant has no machines"),
        (("allocate", "_"), "cannot use the id _"),
        (("allocate", "x" * 254), "including the prefix acme/"),
        (("why", "10.32.2.77"), "a tenant's token can only"),
    ):
        status, text = run(*words)
        assert (status, text.count("\n")) == (1, 0)
        assert cause in text
    assert cluster.acme.lookup("cli") == []


@pytest.mark.feature("retiring")
def test_a_pool_in_a_draining_range_is_no_longer_the_default(tmp_path):
    with closing(Served(tmp_path, SHARED).with_tenants()) as served:
        served.operator.add_range("10.48.0.0/16")
        pools = {"old": {"cidr": "10.32.1.0/24"}, "new": {"cidr": "10.48.1.0/24"}}
        served.operator.apply({"pool": pools, "tenant": {"acme": {"pools": ["old", "new"]}}})
        with served.client(served.token("allocate", "acme")) as acme:
            before = acme.allocate("a")
            served.operator.drain_range(served.operator.status()["ranges"][0]["range"])

            assert (str(before.subnet), str(acme.allocate("b").subnet)) == ("10.32.1.0/24", "10.48.1.0/24")
            assert acme.release("a") == [before]


def test_the_token_of_a_deleted_tenant_does_not_work_for_a_later_one(cluster, tmp_path, capsys):
    larger = {
        "pool": PLAN["pool"] | {"brief": {"cidr": "10.32.9.0/24"}},
        "tenant": PLAN["tenant"] | {"brief": {"pools": ["brief"]}},
    }
    (tmp_path / "plan.toml").write_text(tomli_w.dumps(PLAN))
    cluster.h1.operator.apply(larger)
    try:
        token = cluster.h1.token(tenant="brief")
        assert cluster.h1.ask("GET", "/v1/leases", token).status == 200
        assert cluster.h1.command("apply", str(tmp_path / "plan.toml"), "--yes") == 0
        assert "all tokens of the tenant brief end for good" in capsys.readouterr().err

        cluster.h1.operator.apply(larger)
        assert cluster.h1.ask("GET", "/v1/leases", token).status == 401
    finally:
        cluster.h1.operator.apply(PLAN)


def test_the_commands_about_tokens(cluster, capsys):
    def run(*words):
        status = cluster.h1.command("token", *words)
        return status, *capsys.readouterr()

    _, token, _ = run("add", "deploy", "--role", "read", "--tenant", "acme", "--expires", "90d")
    token, token_id = token.strip(), token.split("_")[1]
    until("h2 knows the token", lambda: cluster.h2.ask("GET", "/v1/leases", token).status == 200, 30)
    listed = run("list", "--json")[1]
    [row] = [one for one in json.loads(listed)["tokens"] if one["id"] == token_id]
    assert (row["name"], row["role"], row["tenant"], row["expired"]) == ("deploy", "read", "acme", False)
    assert row["expires"] > row["created"]
    assert token_id in run("list")[1]

    for words, cause in (
        (("add", "x", "--role", "admin", "--tenant", "acme"), "role read or allocate, not admin"),
        (("add", "x", "--role", "read", "--tenant", "acne"), "did you mean `acme`?"),
        (("add", "x", "--role", "read", "--tenant", ""), "a tenant's name has 1 to 63"),
        (("add", "x\n\x1b[2J", "--role", "read"), "a token's name has 1 to 63"),
        (("add", "x", "--role", "read", "--expires", "soon"), "such as 90d"),
        (("add", "x", "--role", "read", "--expires", "9999d"), "to 3,650 days"),
        (("revoke", "0" * 12), "knows no token"),
        (("revoke", token), "12 hexadecimal digits"),
    ):
        status, out, error = run(*words)
        assert (bool(status), out, error.count("\n")) == (True, "", 1)
        assert cause in error
        assert token[-64:-48] not in error
    assert run("list", "--json")[1] == listed

    assert json.loads(run("revoke", token_id, "--json")[1]) == {"id": token_id, "changed": True}
    assert cluster.h2.ask("GET", "/v1/leases", token).status == 401


def test_a_host_that_is_off_is_named_by_revoke_and_checks_tokens_only_once_it_has_caught_up(cluster, capsys):
    h1, h2 = cluster.h1, cluster.h2
    made = h1.operator.add_token("old", "read")
    until("h2 knows the new token", lambda: h2.ask("GET", "/v1/status", made["token"]).status == 200, 30)
    h2.daemon.stop()

    assert h1.command("token", "revoke", made["id"]) == 1
    assert "no answer from second-host" in capsys.readouterr().err
    listed = json.loads(h1.ask("GET", "/v1/leases?cluster=true", cluster.token).text)
    assert {*listed["unreachable"], *(one["host"] for one in listed["copied"])} == {"another host"}

    h1.daemon.stop()
    h2.daemon.start().close()
    assert h2.ask("GET", "/v1/status", made["token"]).status == 503
    h1.daemon.start().close()
    until("h2 decides about the token", lambda: h2.ask("GET", "/v1/status", made["token"]).status != 503, 30)
    assert h2.ask("GET", "/v1/status", made["token"]).status == 401
    assert h2.ask("GET", "/v1/leases", cluster.token).status == 200
