"""The collection passes ansible-lint, and its modules work in `ansible-playbook` against a ring of two real daemons."""

import base64
import json
import re
import shutil
import sys
from collections.abc import Iterator
from importlib import import_module
from ipaddress import ip_address, ip_network
from typing import Any

import pytest
import yaml
from daemons import until
from lab import Host, Lab, leases_of
from support.controllers import Controller, example, recap

from packages.collection import SOURCE
from ringipam.model.lease import RETURNED_BY

pytestmark = [pytest.mark.long, pytest.mark.root, pytest.mark.feature("networks", "routes")]
Json = dict[str, Any]
DEFAULTS = {"group/ringipam.ringipam.ringipam": {"socket": "{{ socket }}"}}


def task(module: str, *, check: bool = False, on: str = "", **options: object) -> Json:
    there = {"vars": {"socket": f"{{{{ hostvars.{on}.socket }}}}"}} if on else {}
    return {f"ringipam.ringipam.{module}": options, "check_mode": check, **there}


def four_times(module: str, **options: object) -> list[Json]:
    """A task in check mode and for real, and both again."""
    return [task(module, check=check, **options) for check in (True, False, True, False)]


def changed(results: list[Json]) -> list[bool]:
    assert [result["msg"] for result in results if result["failed"]] == []
    return [result["changed"] for result in results]


ONCE = [True, True, False, False]
"""What `four_times` changes. The second task finds work only if the first task has changed nothing."""


class Ring:
    def __init__(self, controller: Controller, hosts: list[Host]) -> None:
        self.controller, self.hosts = controller, hosts
        local = {"ansible_connection": "local", "ansible_python_interpreter": sys.executable}
        sockets = {f"host{host.number}": {"socket": str(host.socket), **local} for host in hosts}
        controller.write("inventory.yml", json.dumps({"ringipam": {"hosts": sockets}}))

    def playbook(self, play: Json, options: str = "") -> str:
        self.controller.write("play.yml", json.dumps([{**play, "gather_facts": False, "module_defaults": DEFAULTS}]))
        return self.controller.run(f"ansible-playbook -i inventory.yml play.yml {options}")

    def run(self, *tasks: Json) -> list[Json]:
        """Run tasks on host1, and return their results."""
        names = [f"r{number}" for number in range(len(tasks))]
        kept = [{**one, "register": name, "ignore_errors": True} for one, name in zip(tasks, names, strict=True)]
        show = {"debug": {"msg": f"RESULTS {{{{ [{', '.join(names)}] | to_json | b64encode }}}}"}}
        output = self.playbook({"hosts": "host1", "tasks": [*kept, show]}, "--diff")
        results: list[Json] = json.loads(base64.b64decode(re.findall(r'"RESULTS (.*?)"', output)[-1]))
        return results

    def lease(self, host: int = 0, **request: object) -> Json:
        status, text = self.hosts[host].http("POST", "/v1/leases", json.dumps(request))
        assert status == 201, text
        lease: Json = json.loads(text)
        return lease

    def held(self, holder: str) -> list[Json]:
        leases: list[Json] = self.hosts[0].view(f"leases?id={holder}")["leases"]
        return leases


@pytest.fixture(scope="module")
def controller(tmp_path_factory: pytest.TempPathFactory) -> Controller:
    return Controller(tmp_path_factory.mktemp("controller"), ("unshare", "--net"))


@pytest.fixture(scope="module")
def ring(controller: Controller, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ring]:
    with Lab(tmp_path_factory.mktemp("ring"), 2) as lab:
        lab.launch_all()
        for host in lab.hosts:
            host.allocate("first", 60)
        yield Ring(controller, lab.hosts)


def test_the_collection_passes_ansible_lint(controller: Controller) -> None:
    shutil.copytree(SOURCE, controller.directory / "source")  # the linter writes into the directory

    assert "Passed: 0 failure(s), 0 warning(s)" in controller.run("cd source; ansible-lint --strict --nocolor")


def test_ansible_doc_shows_the_options_that_the_modules_take(controller: Controller) -> None:
    names = [f"ringipam.ringipam.{path.stem}" for path in (SOURCE / "plugins/modules").glob("*.py")]
    documents = json.loads(controller.run(f"ansible-doc --json {' '.join(names)}"))

    assert len(documents) == 3
    for name, document in documents.items():
        module = import_module(f"packages.ansible.plugins.modules.{name.rpartition('.')[2]}")
        documented = document["doc"]["options"]
        del documented["socket"]
        for option in documented.values():
            del option["description"]
        assert documented == module.OPTIONS


def test_the_examples_of_the_page_change_something_only_once(ring: Ring) -> None:
    giving, taking = (yaml.safe_load(example(word))[0] for word in ("Give addresses", "Take the addresses"))

    output = ring.playbook(giving, "--check --diff")
    assert recap(output, "changed") == {"host1": 4}
    assert '+    "address": "a free address of guests"' in output
    assert recap(ring.playbook(giving), "changed") == {"host1": 4}
    (vm1,), (db,), (lab,) = map(ring.held, ("machine:vm1", "db", "lab"))
    assert (vm1["subnet"], vm1["labels"]["description"]) == ("10.40.0.0/24", "the build server")
    assert (db["address"], lab["class"], lab["prefix_len"]) == ("10.40.0.77", "block", 28)
    for options in "--check", "":
        assert recap(ring.playbook(giving, options), "changed") == {"host1": 0}

    assert [recap(ring.playbook(taking), "changed") for _ in range(2)] == [{"host1": 1}, {"host1": 0}]
    assert ring.held("machine:vm1") + ring.held("db") + ring.held("lab") == []


def test_a_lease_is_made_once_and_stays_the_same(ring: Ring) -> None:
    holder, earlier = "a/b?c#%ü", ring.lease(id="earlier")

    results = ring.run(
        *four_times("lease", id=holder, labels={"rack": 7}),
        *four_times("lease", id=holder, description="a note"),
        task("lease", id=holder, subnet="10.33.0.0/24", check=True),
        *(task("lease", id="earlier", check=check) for check in (True, False)),
    )

    assert changed(results) == [*ONCE, *ONCE, True, True, True]
    (lease,) = (one for one in leases_of(ring.hosts[0]) if one["id"] == holder)
    assert (lease["class"], lease["labels"]["rack"], lease["labels"]["description"]) == ("static", "7", "a note")
    assert [result["cidr"] for result in results[:9]] == [None, *[f"{lease['address']}/12"] * 7, None]
    assert results[4]["diff"] == results[5]["diff"]
    assert results[5]["diff"]["after"] == {**results[5]["diff"]["before"], "description": "a note"}
    assert (results[-1]["number"], results[-1]["lease"]["class"]) == (earlier["lease"], "static")


def test_a_release_ends_only_the_leases_that_it_means(ring: Ring) -> None:
    ended = ring.lease(id="web")
    assert ring.hosts[0].http("DELETE", "/v1/leases/web")[0] == 200
    successor, other = ring.lease(id="web"), ring.lease(id="web", subnet="10.34.0.0/24")
    ring.lease(id="engine", block=28, labels={RETURNED_BY: "ringipam podman remove engine"})

    *results, empty, null, lent = ring.run(
        task("lease", id="web", number=ended["lease"], state="absent"),
        task("lease", id="web", pool="gone", state="absent"),
        *four_times("lease", id="web", address=other["address"], state="absent"),
        task("lease", id="web", number="", state="absent"),
        task("lease", id="web", number=None, state="absent"),
        task("lease", id="engine", state="absent"),
    )

    assert changed(results) == [False, False, *ONCE]
    assert results[3]["released"] == [other]
    assert list(results[3]["diff"]["before"]) == [f"{other['address']}/24"]
    assert empty["msg"] == null["msg"] == "number is empty"
    assert "first run `ringipam podman remove engine`" in lent["msg"]
    assert (ring.held("web"), len(ring.held("engine"))) == ([successor], 1)


def test_a_device_that_another_host_has_claimed_is_released_only_by_its_address(ring: Ring) -> None:
    pool = {"cidr": "10.41.0.0/24", "managed": False, "gateway": "10.41.0.1"}
    results = ring.run(
        task("plan", plan={"pool": {"printers": pool}}),
        task("lease", id="laser", address="10.41.0.20/24", description="second floor"),
    )
    assert changed(results) == [True, True]
    assert results[1]["lease"]["labels"]["description"] == "second floor"
    assert results[1]["guest"]["gateway"] == "10.41.0.1"
    until("host2 knows the device", lambda: ring.hosts[1].view("leases?id=laser")["leases"], 60)

    taken, *results = ring.run(
        task("lease", id="inkjet", address="10.41.0.20/24"),
        task("lease", id="laser", state="absent", on="host2"),
        task("lease", id="laser", address="10.41.0.20", state="absent", on="host2"),
    )

    assert (taken["code"], changed(results)) == ("in_use", [False, True])


def test_a_plan_is_merged_unless_it_is_to_replace(ring: Ring) -> None:
    pool = {"cidr": "10.42.0.0/24", "description": 'a "note" \\ ü 🖧', "exclude": ["10.42.0.0/29"], "exclude_ends": 2}
    whole = '[pool.only]\ncidr = "10.43.0.0/24"\n'

    *results, wrong = ring.run(
        task("plan", toml=whole),
        *four_times("plan", plan={"pool": {"a.b": {**pool, "gateway": None}}}),
        task("plan", plan={"pool": {"wrong": {"cidr": "10.44.0.0/24", "colour": "red"}}}),
    )
    assert changed(results) == [True, *ONCE]
    assert results[1]["diff"] == results[2]["diff"] == {"before": {}, "after": {"pool/a.b": pool}}
    assert {"only", "a.b"} <= ring.hosts[0].view("plan")["plan"]["pool"].keys()
    assert "colour" in wrong["msg"]
    assert "standard input" not in wrong["msg"]

    assert changed(ring.run(*four_times("plan", toml=whole, replace=True))) == ONCE
    assert ring.hosts[0].view("plan")["plan"] == {"pool": {"only": {"cidr": "10.43.0.0/24"}}}


@pytest.mark.skipif(not shutil.which("nft"), reason="needs nft")
def test_a_network_is_created_once_and_removed_once_it_is_empty(ring: Ring) -> None:
    results = ring.run(
        *four_times("network", name="shop", size=24),
        task("lease", id="proxy", pool="shop"),
        task("network", name="shop", size=25, check=True),
        task("network", name="shop", size=25),
        task("network", name="shop", state="absent"),
        task("lease", id="proxy", pool="shop", state="absent"),
        *four_times("network", name="shop", state="absent"),
    )

    assert changed(results[:5]) == [*ONCE, True]
    (subnet,) = results[1]["subnets"]
    assert (ip_network(subnet).prefixlen, results[3]["subnets"], results[3]["pool"]) == (24, [subnet], "shop")
    assert ip_address(results[4]["address"]) in ip_network(subnet)
    assert results[5]["msg"] == results[6]["msg"] == f"the network shop exists, and has {subnet}"
    assert (results[7]["code"], "still has proxy" in results[7]["msg"]) == ("in_use", True)
    assert changed(results[8:]) == [True, *ONCE]
    assert not results[-1].get("warnings")
    assert ring.hosts[0].view("networks")["networks"] == []


def test_bad_input_fails_with_one_line_and_changes_nothing(ring: Ring) -> None:
    before, nowhere = leases_of(ring.hosts[0]), str(ring.controller.directory / "no.sock")
    refused = {
        "a new address in every run": task("lease", id="_"),
        "needs its prefix length": task("lease", id="x", address="10.32.0.9"),
        "subnet: ": task("lease", id="x", subnet="10.32.0.300/24"),
        "does not lie inside": task("lease", id="x", subnet="172.16.0.0/24"),
        f"no daemon of ringipam answers at {nowhere}": task("lease", id="x", socket=nowhere),
        "the label racks is a list": task("lease", id="x", labels={"racks": [1, 2]}),
        "the label place is a list or a table": task("lease", id="x", labels={"place": {"rack": 1}}, check=True),
        "give plan or toml": task("plan", replace=True),
        "begins with a letter or digit": task("network", name="--help"),
    }

    for text, result in zip(refused, ring.run(*refused.values()), strict=True):
        assert (result["failed"], text in result["msg"], "\n" in result["msg"]) == (True, True, False), result
    assert leases_of(ring.hosts[0]) == before


@pytest.mark.skipif(not shutil.which("python3.9"), reason="needs python3.9")
def test_the_modules_run_on_the_oldest_python_that_ansible_manages(ring: Ring) -> None:
    tasks = [
        task("plan", plan={"pool": {"old": {"cidr": "10.45.0.0/24"}}}),
        task("lease", id="old", pool="old"),
        task("network", name="legacy", size=24),
        task("network", name="wrong", size=-1),  # the command prints its usage, and no JSON
    ]
    oldest = {"ansible_python_interpreter": shutil.which("python3.9")}

    *results, refused = ring.run(*({**step, "vars": oldest} for step in tasks))

    assert changed(results) == [True, True, True]
    assert "-1" in refused["msg"]


def test_the_role_finds_a_wheel_that_is_not_in_the_path_of_sudo_and_passes_advertise_on(ring: Ring) -> None:
    role = {"name": "ringipam.ringipam.ringipam", "tasks_from": "setup"}
    variables = {"ringipam_step": "Test", "ringipam_arguments": [], "ringipam_only_look": True}
    variables |= {
        "ringipam_iprange": ["10.32.0.0/12"],
        "ringipam_password": "secret" * 12_000,  # more than a pipe holds, so a shell that ends at once breaks it
        "ringipam_advertise": "203.0.113.7",
    }
    tasks = [{"include_role": role}, {"debug": {"var": "ringipam_setup.words"}}]
    play = {
        "hosts": "host1",
        "gather_facts": False,
        "vars": variables,
        "environment": {"PATH": "/nowhere"},
        "tasks": tasks,
    }
    ring.controller.write("role.yml", json.dumps([play]))
    ring.controller.write("echo", """#!/bin/sh\nread password\necho "{\\"words\\": \\"$*\\"}"\n""")

    def play_after(preparation: str, status: int) -> str:
        script = f"mount -t tmpfs none /usr/local/bin; {preparation}; ansible-playbook -i inventory.yml role.yml"
        return ring.controller.run(f"unshare --mount sh -ec '{script}'", status=status)

    assert "cannot run ringipam: install it" in play_after("true", 2)
    output = play_after("install echo /usr/local/bin/ringipam", 0)
    assert re.search(r'"setup --yes .* --advertise=203.0.113.7', output)
