"""Each kind of token reaches exactly the routes of a table, and the flag changes nothing for other callers."""

import json
import re
import sys
from contextlib import closing
from pathlib import Path

import pytest
from tenant_daemons import ALONE, SHARED, Daemon, Served, secret_file

from ringipam import Config, RequestError
from ringipam.model.config_file import load_config

sys.path.insert(0, str(Path(__file__).parents[2] / "releases"))


FILE_ADMIN, FILE_READ = "a-token-that-does-all", "a-token-that-only-reads"

PERMISSIONS = {
    "tenant reads": """
        GET /v1/guest
        GET /v1/leases
        GET /v1/usage
    """,
    "tenant allocates": """
        POST /v1/leases
        POST /v1/leases/all
        PUT /v1/leases/{id}/{address}/{len}
        DELETE /v1/leases/{id}
        DELETE /v1/leases/{id}/{address}
    """,
    "read": """
        GET /healthz
        GET /readyz
        GET /metrics
        GET /v1/openapi.json
        GET /v1/addresses
        GET /v1/conflicts
        GET /v1/dns
        GET /v1/events
        GET /v1/find
        GET /v1/groups
        GET /v1/history
        GET /v1/hosts
        GET /v1/import/obstacles
        GET /v1/kept
        GET /v1/machines
        GET /v1/map
        GET /v1/names
        GET /v1/networks
        GET /v1/overview
        GET /v1/page
        GET /v1/peers
        GET /v1/plan
        GET /v1/ranges/left
        GET /v1/ring
        GET /v1/routes
        GET /v1/status
        GET /v1/tunnels
        GET /v1/why
        GET /ip
        GET /ip/{id}
        GET /ip/{id}/{net}/{len}
        GET /ipinfo/defaultsubnet
        GET /status
    """,
    "allocate": """
        POST /v1/addresses/{address}/use
        POST /v1/cni
        POST /v1/guests
        POST /v1/machines/{machine}/addresses
        POST /v1/machines/{machine}/floating
        POST /v1/names
        POST /v1/names/{set}/leases
        POST /v1/prime
        POST /v1/reconcile
        POST /expose/{ip}/{len}
        POST /ip/{id}
        POST /ip/{id}/{net}/{len}
        PUT /ip/{id}/{ip}/{len}
        DELETE /ip/{id}
        DELETE /ip/{id}/{ip}
        GET /ring
    """,
    "admin": """
        GET /v1/audit
        POST /v1/conflicts/resolve
        POST /v1/drain
        POST /v1/groups/{group}/move
        POST /v1/import
        POST /v1/import/keep
        POST /v1/import/undo
        DELETE /v1/kept
        POST /v1/leave
        PUT /v1/machines/{machine}
        DELETE /v1/machines/{machine}
        PUT /v1/names/{set}
        DELETE /v1/names/{set}
        PUT /v1/networks/{name}
        DELETE /v1/networks/{name}
        POST /v1/peers
        DELETE /v1/peers/{peer}
        POST /v1/peers/{peer}/forget
        PUT /v1/plan
        POST /v1/ranges
        POST /v1/ranges/drain
        POST /v1/ranges/restore
        POST /v1/ranges/retire
        POST /v1/ranges/use
        POST /v1/rejoin
        GET /v1/tokens
        POST /v1/tokens
        DELETE /v1/tokens/{id}
        POST /v1/tunnels
        DELETE /peer/{id}
    """,
}
"""Every route of the API, under the least that a caller needs for it. The files of the page are `public`."""
NEEDS = {route.strip(): least for least, routes in PERMISSIONS.items() for route in routes.strip().splitlines()}
READS = {"public", "tenant reads", "read"}
ALLOCATES = READS | {"tenant allocates", "allocate"}
EVERYTHING = ALLOCATES | {"admin"}


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    directory = tmp_path_factory.mktemp("roles")
    files = ("--http-token-file", secret_file(directory / "all", FILE_ADMIN))
    files += ("--http-read-token-file", secret_file(directory / "read", FILE_READ))
    with closing(Served(directory, SHARED, *files)) as served:
        yield served.with_tenants()


def test_every_route_answers_each_kind_of_token_as_the_table_says(served):
    revoked = served.operator.add_token("old", "admin")
    served.operator.revoke_token(revoked["id"])
    callers = {
        "no token": ("", {"public"}, 401),
        "revoked": (revoked["token"], {"public"}, 401),
        "wrong secret": (served.token("admin")[:-64] + "0" * 64, {"public"}, 401),
        "tenant, read": (served.token("read", "acme"), {"tenant reads"}, 403),
        "tenant, allocate": (served.token("allocate", "acme"), {"tenant reads", "tenant allocates"}, 403),
        "read": (served.token("read"), READS, 403),
        "read token file": (FILE_READ, READS, 403),
        "allocate": (served.token("allocate"), ALLOCATES, 403),
        "admin": (served.token("admin"), EVERYTHING, None),
        "token file": (FILE_ADMIN, EVERYTHING, None),
    }
    paths = json.loads(served.ask("GET", "/v1/openapi.json", FILE_READ).text)["paths"]
    routes = [(method.upper(), path) for path, methods in paths.items() for method in methods]
    needs = {f"GET {path}": "public" for path in paths if path == "/" or path.startswith("/page/")} | NEEDS

    assert [f"{method} {path}" for method, path in routes if f"{method} {path}" not in needs] == []
    wrong = []
    for method, path in routes:
        for kind, (token, may, refusal) in callers.items():
            # With this body, no request that is let through makes the host leave, or changes the plan.
            status = served.ask(method, re.sub(r"{\w+}", "1", path), token, "no JSON").status
            if (status if status in (401, 403, 500) else None) != (
                None if needs[f"{method} {path}"] in may else refusal
            ):
                wrong.append((method, path, kind, status))
    assert wrong == []


@pytest.mark.parametrize("method", ["GET", "POST", "DELETE"])
def test_a_tenant_gets_no_session(served, method):
    response = served.ask(method, "/session", served.token("read", "acme"))

    assert response.status == 403
    assert "Set-Cookie" not in response.headers


def test_a_session_only_reads_and_ends_with_its_token(served):
    made = served.operator.add_token("page", "admin")
    cookie = served.ask("POST", "/session", made["token"]).headers["Set-Cookie"].partition(";")[0]

    assert served.ask("GET", "/v1/status", cookie=cookie).status == 200
    assert served.ask("GET", "/v1/tokens", cookie=cookie).status == 403
    assert served.ask("POST", "/v1/leases", body={"id": "c"}, cookie=cookie).status == 403
    served.operator.revoke_token(made["id"])
    assert served.ask("GET", "/v1/status", cookie=cookie).status == 401
    assert json.loads(served.ask("GET", "/session", cookie=cookie).text) == {"needs_token": True, "signed_in": False}


def test_a_request_of_another_page_stays_confined_and_only_reads(served):
    token, other = served.token("allocate", "acme"), {"sec_fetch_site": "cross-site"}

    assert served.ask("GET", "/v1/status", token, **other).status == 403
    assert served.ask("POST", "/v1/leases", token, {"id": "c"}, **other).status == 403


def test_the_flag_in_a_file_and_without_token_files_closes_the_port(tmp_path):
    (tmp_path / "ringipam.toml").write_text("http-shared-tokens = true")
    with closing(Served(tmp_path, "--config", tmp_path / "ringipam.toml")) as served:
        for token in "", "anything", f"ringipam_{'0' * 12}_{'0' * 64}", "é":
            assert served.ask("GET", "/v1/status", token).status == 401
            assert served.ask("POST", "/v1/tokens", token, {"name": "me", "role": "admin"}).status == 401
            assert served.ask("POST", "/session", token).status == 401

        assert served.ask("GET", "/v1/status", served.token("read")).status == 200  # the first token forms the ring
        assert served.audit()[0][0]["operation"] == "add_token"
        assert served.operator.audit()["unauthorized"] == 12


def test_without_the_flag_loopback_stays_open_and_nothing_is_recorded(tmp_path):
    with closing(Served(tmp_path)) as served:
        for token in "", "anything", served.token("read"):
            assert served.ask("POST", "/v1/leases", token, {"id": "c"}).status in (200, 201)

        with pytest.raises(RequestError, match="keeps no audit log: launch it with --audit"):
            served.operator.audit()
        assert not (served.daemon.data / "audit").exists()


def test_without_the_flag_a_daemon_with_a_token_file_accepts_no_shared_token(tmp_path):
    (tmp_path / "ringipam.toml").write_text("audit = true")
    options = "--config", tmp_path / "ringipam.toml", "--http-token-file", secret_file(tmp_path / "all", FILE_ADMIN)
    with closing(Served(tmp_path, *options)) as served:
        assert served.ask("GET", "/v1/status", served.token("admin")).status == 401
        assert served.ask("POST", "/v1/leases", FILE_ADMIN, {"id": "c"}).status == 201

        assert [line["caller"] for line in served.audit()[0]] == ["", "token-file:1"]


def test_the_flag_needs_http_and_is_enough_beyond_loopback():
    with pytest.raises(RequestError, match="--http-shared-tokens needs --http"):
        Config("10.32.0.0/12", name="h1", http_shared_tokens=True)
    assert load_config(
        None, {"iprange": "10.32.0.0/12", "name": "h1", "http": "10.1.0.1:80", "http_shared_tokens": True}
    )


def test_a_build_without_the_feature_refuses_the_flag(tmp_path):
    script = "import sys, ringipam.features as f; f.FEATURES = (); from ringipam.cli import main; sys.exit(main())"
    options = *ALONE, "--http", "127.0.0.1:0", SHARED

    refusal = Daemon(tmp_path, options=options, program=(sys.executable, "-c", script)).refuses_to_start()

    assert f"{SHARED} needs the feature tenants" in refusal
