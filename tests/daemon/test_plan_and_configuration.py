"""The commands about pools, usage and addresses, and SIGHUP, with a real daemon."""

import csv
import json
import os
import signal
import subprocess
from io import StringIO
from pathlib import Path

import pytest
import warm
from daemons import until
from ports import free_port
from process import ALONE, PROGRAM, Daemon

pytestmark = pytest.mark.long


PLAN = """
[pool.pods]
cidr = "10.32.0.0/16"

[pool.edge]
cidr = "10.40.0.0/24"
hosts = ["edge"]
"""


def run(daemon: Daemon, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    command = [*PROGRAM, arguments[0], "--socket", str(daemon.socket), *arguments[1:]]
    return warm.run(command, stdin)


def output(daemon: Daemon, *arguments: str, stdin: str = "") -> str:
    done = run(daemon, *arguments, stdin=stdin)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_what_export_prints_can_be_applied_and_changes_nothing(daemon: Daemon) -> None:
    daemon.start().close()
    assert output(daemon, "apply", "-", "--yes", stdin=PLAN).count("+ pool") == 2

    exported = output(daemon, "export")

    assert output(daemon, "apply", "-", stdin=exported) == "no changes\n"
    assert "- pool edge" in output(daemon, "apply", "-", "--dry-run", stdin='[pool.pods]\ncidr = "10.32.0.0/16"\n')
    assert output(daemon, "export") == exported


def test_apply_names_who_was_issued_an_address_that_it_keeps_for_devices(daemon: Daemon) -> None:
    with daemon.start() as client:
        client.allocate("early", "10.40.0.0/24")
        client.allocate("elsewhere", "10.41.0.0/24")
        client.claim("router", "10.40.0.9/24")
    pool = '[pool.metal]\ncidr = "10.40.0.0/24"\ndescription = "rack 1"\n'
    excluding = pool + 'exclude = ["10.40.0.0/28"]\n'

    for plan, option in ((pool + "managed = false", "--dry-run"), (excluding, "--yes")):
        done = run(daemon, "apply", "-", option, stdin=plan)
        assert (done.returncode, done.stderr.count("(10.")) == (0, 1)
        assert "early (10.40.0.1)" in done.stderr

    assert not run(daemon, "apply", "-", "--yes", stdin=excluding.replace("rack 1", "rack 2")).stderr


def test_apply_names_a_host_that_cannot_say_what_it_has_issued(daemon: Daemon, tmp_path: Path) -> None:
    endpoint = f"127.0.0.1:{free_port()}"
    daemon.options = "--listen", endpoint
    other = Daemon(tmp_path / "h2", name="h2", options=("--listen", "127.0.0.1:0", "--init", "observer", endpoint))
    try:
        with daemon.start() as first, other.start() as second:
            first.allocate("c1")
            second.allocate("c2")
    finally:
        other.kill()

    done = run(daemon, "apply", "-", "--dry-run", stdin='[pool.printers]\ncidr = "10.40.0.0/24"\nmanaged = false')

    assert "h2 may have issued addresses that this plan excludes" in done.stderr


def test_a_release_by_id_names_the_address_that_stays_in_a_pool_for_devices(daemon: Daemon) -> None:
    with daemon.start() as client:
        output(daemon, "apply", "-", "--yes", stdin='[pool.printers]\ncidr = "10.40.0.0/24"\nmanaged = false')
        client.claim("laser", "10.40.0.9/24")
        client.claim("laser", "10.41.0.9/24")

    assert "laser still has 10.40.0.9" in run(daemon, "release", "laser").stderr
    assert not run(daemon, "release", "laser").stderr


@pytest.mark.parametrize(
    ("plan", "why"),
    [
        ("[pool", "cannot read the plan in -"),
        ("[pol.x]\n", "unknown field `pol`"),
        ("[pool.x]\n", "missing required field `cidr`"),
        ('[pool.x]\ncidr = "10.32.0.0/16"\nhost = ["a"]\n', "unknown field `host`"),
        ('[pool.x]\ncidr = "10.32.0.1/16"\n', "pool x: bits after the network prefix are not all zero"),
        ('[pool.x]\ncidr = "10.32.0.0/16"\ngateway = "10.33.0.1"\n', "10.33.0.1 does not lie inside 10.32.0.0/16"),
        ('[pool."a b"]\ncidr = "10.32.0.0/16"\n', "the name of a pool has"),
        ('[pool.a]\ncidr = "10.32.0.0/16"\n[pool.b]\ncidr = "10.32.1.0/24"\n', "the pools a and b overlap"),
        ('[pool.a]\ncidr = "10.64.0.0/16"\n', "10.64.0.0/16 does not lie inside 10.32.0.0/12"),
    ],
)
def test_a_wrong_plan_is_refused_in_one_line_and_changes_nothing(daemon: Daemon, plan: str, why: str) -> None:
    daemon.start().close()
    output(daemon, "apply", "-", "--yes", stdin=PLAN)
    before = output(daemon, "export")

    done = run(daemon, "apply", "-", "--yes", stdin=plan)

    assert done.returncode == 1
    assert why in done.stderr
    assert done.stderr.count("\n") == 1
    assert output(daemon, "export") == before


def test_leases_are_listed_by_pool_class_label_age_and_id(daemon: Daemon) -> None:
    with daemon.start() as client:
        client.prime()
        client.apply({"pool": {"pods": {"cidr": "10.32.0.0/16"}}})
        client.allocate("web-1", pool="pods", labels={"app": "web"})
        client.allocate("web-2", labels={"app": "web"})
        client.claim("db", "10.33.0.9/16")
        client.allocate("node", pool="pods", block=28)

    def listed(*options: str) -> list[str]:
        return [row["id"] for row in csv.DictReader(StringIO(output(daemon, "list", "--csv", *options)))]

    assert listed("--sort", "id") == ["db", "node", "web-1", "web-2"]
    assert listed("--pool", "pods") == ["web-1", "node"]
    assert listed("--class", "static") == ["db"]
    assert listed("--label", "app=web", "--id", "*-2") == ["web-2"]
    assert listed("--older-than", "3600") == listed("--host", "other") == []
    assert "there is no pool 'pots'" in run(daemon, "list", "--pool", "pots").stderr


def test_usage_and_why_tell_of_an_address_who_has_it_and_who_had_it(daemon: Daemon) -> None:
    with daemon.start() as client:
        client.prime()
        client.apply({"pool": {"pods": {"cidr": "10.32.0.0/16"}}})
        lease = client.allocate("web", pool="pods")
        client.release("web")
        client.claim("db", lease.interface)
        [pods] = [area for area in client.usage()["usage"] if area["pool"] == "pods"]
        assert (pods["leased"], pods["free"]) == (1, 65_533)

    found = json.loads(output(daemon, "why", str(lease.address), "--json"))

    assert [one["id"] for one in found["leases"]] == ["db"]
    assert [(one["id"], one["host"]) for one in found["past"]] == [("web", "h1")]
    assert (found["pool"], found["owner"], found["missing"]) == ("pods", "h1", [])
    daemon.stop()
    daemon.start().close()
    assert [one["id"] for one in json.loads(output(daemon, "why", str(lease.address), "--json"))["past"]] == ["web"]


def test_sighup_reads_the_configuration_again_and_no_request_notices(daemon: Daemon, tmp_path: Path) -> None:
    config = tmp_path / "ringipam.toml"
    config.write_text("")
    daemon.options = (*daemon.options, "--config", str(config))
    with daemon.start() as client:
        client.prime()
        client.apply({"pool": {"edge": {"cidr": "10.40.0.0/24", "hosts": ["edge"]}}})
        assert "is for hosts with the tag edge" in run(daemon, "allocate", "c1", "--pool", "edge").stderr
        assert daemon.process is not None

        daemon.process.send_signal(signal.SIGHUP)
        _until_logged(daemon, "the configuration was read again, and changed: nothing")
        assert "restart the daemon" not in daemon.log

        config.write_text('tags = ["edge"]\nhttp = "127.0.0.1:0"\n')
        daemon.process.send_signal(signal.SIGHUP)
        for number in range(50):
            client.allocate(f"meanwhile-{number}")
        _until_logged(daemon, "the configuration was read again, and changed: tags")

        assert "restart the daemon to apply the new values of: http" in daemon.log
        assert str(client.allocate("c1", pool="edge").address).startswith("10.40.0.")

        config.write_text('tags = ["not a tag"]\n')
        daemon.process.send_signal(signal.SIGHUP)
        _until_logged(daemon, "the configuration was not changed: a tag has")
        assert client.allocate("c2", pool="edge")


def test_status_warns_while_the_configuration_would_stop_the_next_start(daemon: Daemon, tmp_path: Path) -> None:
    config, addition = tmp_path / "ringipam.toml", tmp_path / "ringipam.toml.d/more.toml"
    valid = 'name = "h1"\niprange = "10.32.0.0/12"\npeers = []\n'
    config.write_text(valid)
    places = ("--config", str(config), "--data-dir", str(daemon.data), "--socket", str(daemon.socket))
    daemon.command = lambda: [*PROGRAM, "launch", *places, *ALONE, "--routes", "off"]
    with daemon.start() as client:
        client.prime()

        def problems() -> str:
            return "".join(text for text in client.status()["warnings"] if "would stop the next start" in text)

        assert problems() == ""
        for line, reason in (
            ('peers = ["host2"]', "`peers` is set twice, again in line 4"),
            ('exclude = ["10.32.5.0/33"]', f"(see {config})"),
            ("copys = 1", "did you mean `copies`"),
            (f'password_file = "{tmp_path}/missing"', "missing: No such file"),
            (f'http = "127.0.0.1:0"\nhttp_token_file = "{tmp_path}/missing"', "--http-token-file"),
        ):
            config.write_text(f"{valid}{line}\n")
            assert reason in problems()
        config.write_text(f"{valid}peers = []")  # without a line end
        assert "`peers` is set twice, again in line 4" in problems()
        config.write_text(valid.replace("h1", "hl"))
        assert "belongs to h1, not to hl" in problems()
        config.write_text(valid.replace("10.32.0.0/12", "10.64.0.0/16"))
        assert "the ring does not manage 10.64.0.0/16" in problems()
        client.add_range("10.64.0.0/16")
        assert problems() == ""
        config.unlink()
        assert "No such file" in problems()
        config.write_text(f"{valid}copies = 1\n")
        assert problems() == ""

        addition.parent.mkdir()
        addition.write_text("dns = yes\n")
        assert str(addition) in problems()
        addition.unlink()
        assert problems() == ""


def _until_logged(daemon: Daemon, text: str) -> None:
    until(f"it logs: {text}", lambda: text in daemon.log)


def test_export_warns_on_a_host_that_has_not_joined(tmp_path: Path) -> None:
    daemon = Daemon(tmp_path / "h2", options=("--listen", "127.0.0.1:0", "--init", "consensus=3"))
    daemon.start().close()
    try:
        done = run(daemon, "export")
    finally:
        daemon.kill()

    assert (done.returncode, done.stdout) == (0, "")
    assert "export it on a member" in done.stderr


@pytest.mark.parametrize(("words", "what"), [("status", "the output"), ("list --xlsx /dev/full", "/dev/full")])
def test_output_onto_a_full_disk_fails_with_one_line(daemon: Daemon, words: str, what: str) -> None:
    daemon.start().close()

    with Path("/dev/full").open("w") as full:
        command = [*PROGRAM, *words.split(), "--socket", str(daemon.socket)]
        done = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True, check=False)

    assert (done.returncode, done.stderr) == (1, f"ringipam: cannot write {what}: No space left on device\n")


def test_apply_does_not_succeed_if_a_closed_pipe_has_ended_it(daemon: Daemon) -> None:
    daemon.start().close()
    reader, writer = os.pipe()
    os.close(reader)

    with os.fdopen(writer, "w") as closed:
        command = [*PROGRAM, "apply", "-", "--yes", "--socket", str(daemon.socket)]
        done = subprocess.run(command, input=PLAN, stdout=closed, stderr=subprocess.PIPE, text=True, check=False)

    assert (done.returncode, done.stderr) == (
        1,
        "ringipam: cannot write the output: Broken pipe; the command may not have finished\n",
    )


def test_list_why_and_a_refused_claim_name_the_pod(daemon: Daemon) -> None:
    with daemon.start() as client:
        lease = client.allocate("ab" * 32, labels={"ringipam.pod": "web-0", "ringipam.namespace": "shop"})

    assert output(daemon, "list").split()[-1] == "shop/web-0"
    assert ["pod", "shop/web-0"] in [line.split() for line in output(daemon, "why", str(lease.address)).splitlines()]
    assert "is in use by pod shop/web-0 on h1" in run(daemon, "claim", "other", lease.interface).stderr
