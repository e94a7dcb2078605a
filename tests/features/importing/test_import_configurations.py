"""The configurations of dnsmasq, ISC dhcpd, Kea and keepalived: their ranges, quotes and included files."""

import json
from pathlib import Path

import pytest
from import_previews import addresses, instance, notes, planned, proposed, saved
from running import Run

pytestmark = pytest.mark.usefixtures("empty")

NAS = "machine 10.41.0.30/24 machine:nas1"
HOST = "host nas1 { hardware ethernet 02:00:5e:10:00:01; fixed-address 10.41.0.30; }\n"
RESERVATION = '{"hw-address": "02:00:5e:10:00:01", "ip-address": "10.41.0.30", "hostname": "nas1"}'


@pytest.mark.parametrize(
    ("value", "options", "cidr"),
    [
        ("10.41.0.50,10.41.0.150,12h", ("--prefix-len", "24"), "10.41.0.0/24"),
        ("tag:a,10.41.0.50,10.41.1.150", ("--prefix-len", "24"), "10.41.0.0/23"),
        ("10.41.0.50,10.41.0.99\ndhcp-range=10.41.0.0,static,255.255.252.0", (), "10.41.0.0/22"),
        ("fd00:41::100,fd00:41::1ff,slaac,3600", (), "fd00:41::/64"),
        ("fd00:41::100,fd00:41::1ff,80,12h", (), "fd00:41::/80"),
    ],
)
def test_a_range_of_dnsmasq_without_a_mask_becomes_a_pool(
    run: Run, tmp_path: Path, value: str, options: tuple[str, ...], cidr: str
) -> None:
    pools = planned(run, saved(tmp_path, f"dhcp-range={value}\n"), *options)["pools"]
    assert list(pools.values()) == [{"cidr": cidr, "managed": False}]


def test_a_range_without_a_mask_is_asked_about_and_warned_of(run: Run, tmp_path: Path) -> None:
    path = saved(tmp_path, "dhcp-range=10.41.0.50,10.41.0.150\n")
    assert "--prefix-len" in run("import", path, "--yes").err
    assert "ringipam issues addresses of 10.41.0.0/24" in notes(planned(run, path, "--prefix-len", "24", "--no-pools"))


def test_kea_gives_its_subnets_routers_and_reservations(run: Run) -> None:
    plan = planned(run, Path(__file__).parent / "samples/kea.conf")
    assert plan["format"] == "kea"
    assert plan["pools"] == {
        "net-10.41.0.0-24": {"cidr": "10.41.0.0/24", "managed": False, "gateway": "10.41.0.1", "description": "Office"},
        "net-10.42.0.0-24": {"cidr": "10.42.0.0/24", "managed": False, "gateway": "10.42.0.1"},
        "net-fd00-41-64": {"cidr": "fd00:41::/64", "managed": False},
    }
    assert plan["addresses"][1]["place"].endswith("kea.conf:15")
    assert "other settings are left out: lease-database, " in notes(plan)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ('{"Dhcp4": {\n"a": 1\n"b": 2}}', "file:3: this is not JSON"),
        ('{"Dhcp4": {"subnet4": [\n{"subnet": 5}]}}', "file:2: this is not what Kea reads"),
        ('{"Dhcp4": {"hosts-database": {"password": "sesame"}}}', "in its database (hosts-database) is not read"),
        ('{"Dhcp4": {"reservations": ' + "[" * 100_000, "nested too deeply"),
    ],
    ids=["comma", "type", "database", "depth"],
)
def test_what_cannot_be_read_of_kea_is_named(run: Run, tmp_path: Path, text: str, said: str) -> None:
    done = run("import", saved(tmp_path, text), "--dry-run")
    assert done.status == 1
    assert said in done.out + done.err


@pytest.mark.parametrize(
    "text",
    [
        f"key k {{ secret sesame; }}\nomapi-key k;\n{HOST}",
        "auth-zone=sesame\ntxt-record=a,sesame\ndhcp-host=02:00:5e:10:00:01,nas1,10.41.0.30\n",
    ],
)
def test_other_settings_are_named_by_their_lines(run: Run, tmp_path: Path, text: str) -> None:
    out = run("import", saved(tmp_path, text), "--dry-run", "--prefix-len", "24").out
    assert "file: other settings are left out: lines 1-2\n" in out
    assert "sesame" not in out


INCLUDING = {
    "dhcpd": {
        "main": 'include "{}/sub dir/nets";\n',
        "sub dir/nets": 'group { include "hosts"; }',
        "sub dir/hosts": HOST,
    },
    "conf-dir": {
        "main": 'conf-dir="{}/d #1,",*.conf\n',
        "d #1,/a.conf": "dhcp-host=02:00:5e:10:00:01,nas1,10.41.0.30\n",
        "d #1,/a.conf.old": "dhcp-host=old,10.41.0.31\n",
    },
    "hostsfile": {"main": "dhcp-hostsfile=list\n", "list": "02:00:5e:10:00:01,nas1,10.41.0.30\n"},
    "a copy": {"main": 'include "/nonexistent/dhcp/more/hosts";\n', "more/hosts": HOST},
    "kea": {"main": '{"Dhcp4": {"reservations": <?include "{}/list"?>}}', "list": f"// ours\n[{RESERVATION}]"},
    "kea, in a list": {"main": '{"Dhcp4": {"reservations": [{ }, <?include "list"?>]}}', "list": RESERVATION},
}


def write(tmp_path: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text.replace("{}", str(tmp_path)))
    return tmp_path / "main"


@pytest.mark.parametrize("kind", INCLUDING)
def test_an_included_file_is_not_read_but_named_with_a_command_that_reads_it(
    run: Run, tmp_path: Path, kind: str
) -> None:
    plan = planned(run, write(tmp_path, INCLUDING[kind]), "--prefix-len", "24")
    [problem] = plan["problems"]
    assert plan["addresses"] == []

    assert addresses(json.loads(run(*proposed(problem["text"], "import")).out)) == [NAS]


def test_an_instance_finds_its_script_in_another_included_file(run: Run, tmp_path: Path) -> None:
    files = {
        "main": "! all in parts\ninclude conf.d/*.conf\ninclude conf.d/*.none\n",
        "conf.d/a.conf": instance("track_script { c }", "include ../vips"),
        "conf.d/b.conf": "vrrp_script c { script /bin/true }",
        "vips": "203.0.113.1/24",
    }
    refused = run("import", write(tmp_path, files), "--dry-run", "--json")
    plan = json.loads(run(*proposed(refused.out, "import")).out)

    assert plan["problems"] == []
    assert plan["groups"] == {"a": {"addresses": ["203.0.113.1/24"], "check": {"command": "c", "rise": 1, "fall": 1}}}


def test_an_instance_whose_include_is_not_read_is_left_out(run: Run, tmp_path: Path) -> None:
    assert planned(run, saved(tmp_path, instance("include checks")))["groups"] == {}


def test_the_hosts_files_of_dnsmasq_add_only_further_addresses(run: Run, tmp_path: Path) -> None:
    files = {
        "main": "addn-hosts=more\ndhcp-host=02:00:5e:10:00:01,nas1,10.41.0.30",
        "more": "10.41.0.30 n\n10.41.0.31 tv",
    }
    plan = planned(run, write(tmp_path, files), "--prefix-len", "24", "--includes")
    assert addresses(plan) == [NAS, "device 10.41.0.31/24 tv"]


def test_the_command_for_included_files_asks_before_it_imports_them(run: Run, tmp_path: Path) -> None:
    assert "--yes" not in proposed(run("import", write(tmp_path, INCLUDING["dhcpd"]), "--yes").out, "import")


def test_one_copy_does_not_stand_in_for_two_missing_files(run: Run, tmp_path: Path) -> None:
    files = {"main": 'include "/nonexistent/a/hosts";\ninclude "/nonexistent/b/hosts";\n', "hosts": HOST}
    [problem] = planned(run, write(tmp_path, files), "--includes", "--prefix-len", "24")["problems"]
    assert "was read for /nonexistent/a/hosts" in problem["text"]


def test_the_routers_of_keas_pools_and_in_hexadecimal_are_claimed(run: Run, tmp_path: Path) -> None:
    pool = {"pool": "10.41.0.128/25", "option-data": [{"code": 3, "csv-format": False, "data": "0A290002"}]}
    path = saved(tmp_path, json.dumps({"subnet4": [{"subnet": "10.41.0.0/24", "pools": [pool]}]}))
    assert addresses(planned(run, path)) == ["device 10.41.0.2/24 gateway-10.41.0.2"]


def test_a_router_can_get_its_reservation_after_it_was_claimed_as_a_gateway(run: Run, tmp_path: Path, launch) -> None:
    launch()
    main = write(tmp_path, {"main": "dhcp-range=10.41.0.50,10.41.0.99,255.255.255.0\ndhcp-option=3,10.41.0.30\n"})
    hosts = saved(tmp_path, "dhcp-host=02:00:5e:10:00:01,nas1,10.41.0.30\n")
    assert run("import", main, "--yes").status == 0
    assert run(*proposed(run("import", hosts, "--yes").out, "release")).status == 0
    assert [run("import", path, "--yes").status for path in (hosts, main)] == [0, 0]


@pytest.mark.parametrize(("target", "said"), [("main", "includes itself"), ("none", "this host has no such file")])
def test_an_include_that_cannot_be_read_is_listed(run: Run, tmp_path: Path, target: str, said: str) -> None:
    [problem] = planned(run, write(tmp_path, {"main": f'include "{target}";'}), "--includes")["problems"]
    assert said in problem["text"]


@pytest.mark.parametrize(
    "text",
    [
        'dhcp-host=02:00:5e:10:00:01,id:"a, #b","nas1",10.41.0.30\n',
        "dhcp-host=02:00:5e:10:00:01,id:a#b,nas1,10.41.0.30\n",
        'option a "it\'s }\n\\" # {";\n' + HOST.replace("nas1", '"na\\163\\x31"'),
    ],
)
def test_quotes_and_comments_are_read_as_the_server_reads_them(run: Run, tmp_path: Path, text: str) -> None:
    assert addresses(planned(run, saved(tmp_path, text), "--prefix-len", "24")) == [NAS]


@pytest.mark.parametrize(
    ("written", "command"),
    [
        ("'/bin/up now # 1'", "/bin/up now # 1"),
        ("\"/bin/up 'a b'\"", "/bin/up 'a b'"),
        ("\"/bin/\"up' now'", "/bin/up now"),
        (r'"/bin/up \x41\\\\"', r"/bin/up A\\"),
    ],
)
def test_quotes_are_read_as_keepalived_reads_them(run: Run, tmp_path: Path, written: str, command: str) -> None:
    plan = planned(run, saved(tmp_path, instance(f"authentication {{ auth_pass it's }}\nnotify_master {written}")))
    assert f'"a-up" = {json.dumps(command)}\n' in f"{notes(plan)}\n"


@pytest.mark.parametrize(
    ("command", "lines"),
    [
        ("/usr/bin/pgrep -x lb", "`[Service]`, `ProtectProc=default`, and"),
        ("killall -0 lb", "`ProtectProc=default`, `CapabilityBoundingSet=CAP_KILL`, `AmbientCapabilities=CAP_KILL`"),
        ("{}/check", "`ProtectProc=default`, and"),
        ("/nonexistent/check.sh", "If it looks for a process"),
        ("curl -f http://127.0.0.1/https", ""),
        ("{}/asks", ""),
        ("docker ps", ""),
    ],
)
def test_a_check_that_looks_for_a_process_comes_with_its_drop_in(
    run: Run, tmp_path: Path, command: str, lines: str
) -> None:
    files = {
        "main": f'vrrp_script c {{ script "{command}" }}\n{instance("track_script { c }")}',
        "check": "#!/bin/sh\n[ $(ps -C lb --no-header | wc -l) != 0 ]\n",
        "asks": "#!/bin/sh\n# better than pidof lb\nsystemctl is-active lb\n",
    }
    said = notes(planned(run, write(tmp_path, files)))
    assert lines in said if lines else "process" not in said
