"""Real daemons lease names by the command line, HTTP and the library, and `dig` finds them (docs/leased-names.md)."""

import json
import shutil
from collections.abc import Callable, Iterator

import pytest
from daemons import answer, until
from lab import Host, Lab, run

from ringipam import Client, InUseError
from ringipam.cli import main
from ringipam.features import FEATURES

pytestmark = pytest.mark.root

NO_ENGINE = "--docker-plugin", "none", "--docker-api", "none", "--watch", "none"
Command = Callable[..., str]


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Host]]:
    """Only the second host serves DNS."""
    with Lab(tmp_path_factory.mktemp("names"), 2, "10.40.0.0/16") as lab:
        h1, h2 = lab.hosts
        dns = ("--dns", "--dns-listen", "127.0.0.1:5353") if "dns" in FEATURES else ()
        h1.launch(*NO_ENGINE, h2.endpoint, wait=False)
        h2.launch(*NO_ENGINE, *dns, h1.endpoint)
        until("h1 answers", h1.answers)
        with Client(h1.socket) as client:
            client.prime()
            until("the hosts know each other", lambda: h1.alive() == h2.alive() == 1)
            client.apply({"pool": {"servers": {"cidr": "10.40.0.0/22"}, "db": {"cidr": "10.40.200.0/24"}}})
            until("both have the plan", lambda: h2.view("plan")["plan"])
        yield lab.hosts


@pytest.fixture
def command(capsys: pytest.CaptureFixture[str]) -> Command:
    """Runs a command in this process. Returns its output, or its one line of error if `status` is not 0."""

    def command(host: Host, line: str, status: int = 0) -> str:
        assert main([*line.split(), "--socket", str(host.socket)]) == status, capsys.readouterr()
        out, err = capsys.readouterr()
        assert (bool(out and status), len(err.splitlines())) == (False, bool(status)), (out, err)
        return err if status else out

    return command


def test_a_set_from_its_beginning_to_its_end(hosts: list[Host], command: Command) -> None:
    h1, h2 = hosts
    assert command(h1, "names list") == "no sets of names\n"
    assert command(h1, "names add web web-[0-9]{3} --pool servers") == "the set web has 999 names for 10.40.0.0/22\n"

    first = command(h2, "names lease web user:db7")
    name, interface = first.split()
    assert command(h1, "names lease web user:db7") == first
    assert "in use by user:db7" in command(h1, f"names claim {name} user:db8", 1)
    assert command(h1, "names claim WEB-042 db9 --description mail") == "web-042 10.40.0.42/22\n"

    rows = [line.split() for line in command(h2, "names list").splitlines()]
    assert rows[1] == ["web", "web-[0-9]{3}", "servers", "10.40.0.0/22", "active", "999", "2"]
    assert sorted(rows[4:]) == sorted(
        [[name, interface, "user:db7", h2.name], ["web-042", "10.40.0.42/22", "db9", h1.name, "mail"]]
    )
    assert "web-042" in command(h1, "list")
    assert name in command(h1, "list --cluster")
    assert json.loads(command(h1, "list --id db9 --json"))["names"] == {"10.40.0.42": ["web-042"]}
    assert "names    web-042\n" in command(h1, "why 10.40.0.42")
    assert [line.split()[0] for line in command(h1, "usage").splitlines() if "web-[0-9]{3}" in line] == ["servers"]

    assert "still holds" in command(h2, "names remove web", 1)
    command(h1, "release user:db7")
    assert json.loads(command(h1, f"names claim {name} user:db8 --json"))["lease"]["id"] == "user:db8"
    command(h1, "release user:db8")
    command(h1, "release db9")
    assert command(h1, "names remove web") == "removed the set web\n"
    assert json.loads(command(h2, "names list --json"))["sets"] == []


@pytest.mark.feature("dns")
@pytest.mark.skipif(not shutil.which("dig"), reason="needs dig")
def test_dig_finds_a_name_on_another_host(hosts: list[Host], command: Command) -> None:
    h1, h2 = hosts

    def dig(*question: str) -> list[str]:
        return sorted(run(*h2.inside, "dig", "@127.0.0.1", "-p", "5353", "+short", *question).split())

    command(h1, "names add web web-[0-9]{3} --pool servers")
    command(h1, "names claim web-007 db7")
    until("the name resolves", lambda: dig("web-007.ringipam.internal") == ["10.40.0.7"])
    assert dig("-x", "10.40.0.7") == ["db7.ringipam.internal."]
    assert "names    web-007 db7\n" in command(h2, "why 10.40.0.7")

    command(h1, "release db7")
    until("the name is gone", lambda: not dig("web-007.ringipam.internal"))
    command(h1, "names remove web")


def test_the_library_and_http(hosts: list[Host]) -> None:
    h1, h2 = hosts
    with Client(h1.socket) as client:
        assert client.add_names("db", "db[a-c]", "db")["names"] == 2
        status, text = h2.http("POST", "/v1/names/db/leases", '{"id": "one", "name": "dbb"}')
        assert (status, json.loads(text)["lease"]["address"]) == (200, "10.40.200.1")
        with pytest.raises(InUseError) as taken:
            client.claim_name("dbb", "two")
        assert taken.value.details["holder"] == {"id": "one", "host": h2.name}
        assert client.lease_name("db", "two")["name"] == "dbc"
        assert [one["name"] for one in client.leased_names("db")["names"]] == ["dbb", "dbc"]
        assert h2.http("DELETE", "/v1/names/db")[0] == 409

        client.release("two")
        answer(h2, "DELETE", "/v1/leases/one")
        assert client.remove_names("db")["set"] == "db"


def test_bad_input_gets_one_line(hosts: list[Host], command: Command) -> None:
    h1, _ = hosts
    for pattern in "a{1,999999999}", "a{64}", "a|b", ".*", "a[001-100]":
        cause = json.loads(h1.http("PUT", "/v1/names/x", json.dumps({"pattern": pattern, "pool": "db"}))[1])["error"]
        assert cause["code"] == "bad_request"
        assert cause["message"] in command(h1, f"names add x {pattern} --pool db", 2)
    for line, status, cause in [
        ("names add x/y a[0-9] --pool db", 2, "the name of a set has"),
        ("names add x a[0-9] --pool nope", 1, "there is no pool 'nope'"),
        ("names claim web-007.ringipam.internal c", 2, "no domain"),
        ("names lease x group:g", 2, "ids that begin with group:"),
        ("names lease x c", 1, "there is no set x"),
        ("names list x", 1, "there is no set x"),
        ("names remove x", 1, "there is no set x"),
    ]:
        assert cause in command(h1, line, status)
    assert h1.view("names")["sets"] == []


def test_the_release_of_a_name_proposes_the_command_with_its_holder(hosts: list[Host], command: Command) -> None:
    h1, h2 = hosts
    with Client(h1.socket) as client:
        client.apply({"pool": {**h1.view("plan")["plan"]["pool"], "mail": {"cidr": "10.40.210.0/24"}}})
    until("both have the pool", lambda: "mail" in h2.view("plan")["plan"]["pool"])
    command(h1, "names add mx mx-[0-9]{2} --pool mail")
    command(h1, "names claim mx-07 user:postmaster")

    said = command(h2, "release MX-07", 1)

    assert "MX-07 is the name of 10.40.210.7, not an id: user:postmaster has it" in said
    command(h2, said.split("`")[1].removeprefix("ringipam "))
    assert command(h2, "release mx-07", 1) == "ringipam: no addresses for mx-07\n"
