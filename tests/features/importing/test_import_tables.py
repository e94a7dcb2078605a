"""Tables as people keep them by hand: nothing is lost without a word, and ordinary rows need no option."""

import json
import re
import shlex
from pathlib import Path

import openpyxl
import pytest
from import_previews import addresses, notes, planned, proposed, saved
from running import Run

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("empty")]


def ids(plan) -> list[str]:
    return [" ".join(line.split()[1:3]) for line in addresses(plan)]


def pool(cidr: str, **settings: str) -> dict:
    return {f"net-{cidr.replace('/', '-')}": {"cidr": cidr, "managed": False, **settings}}


@pytest.mark.parametrize(
    "text",
    [
        "IP,Server / VM,Notes\n10.41.0.5/24,Web Shop,\n10.41.0.6/24,Old Wiki,\n10.41.0.7/24,,\n",
        "Rechner;IP\nWeb Shop;10.41.0.5/24\nOld Wiki;10.41.0.6/24\n;10.41.0.7/24\n",
        "IP,Équipement,Password\n10.41.0.5/24,Web Shop,abc\n10.41.0.6/24,Old Wiki,def\n10.41.0.7/24,,\n",
        "Hostname,Jail,IP\nWeb-Shop,,10.41.0.5/24\n,Old Wiki,10.41.0.6/24\n,,10.41.0.7/24\n",
        "Device,Hostname,IP\nShop,Web-Shop,10.41.0.5/24\nOld Wiki,,10.41.0.6/24\n,,10.41.0.7/24\n",
    ],
)
def test_names_are_found_under_other_titles_and_in_a_second_column(run: Run, tmp_path: Path, text: str) -> None:
    plan = planned(run, saved(tmp_path, text), "--unnamed", "free")
    assert ids(plan) == ["10.41.0.5/24 Web-Shop", "10.41.0.6/24 Old-Wiki"]


def test_text_in_any_column_makes_a_row_used_unless_it_says_free(run: Run, tmp_path: Path) -> None:
    text = (
        "No,IP,Name,VLAN,Kind,Owner,In use,Free\n1,10.41.0.1/24,a,lab,camera,,yes,\n2,10.41.0.2/24,,lab,camera,,,\n"
        "3,10.41.0.3/24,,lab,,Sales,,\n4,10.41.0.4/24,,lab,,,yes,\n5,10.41.0.5/24,,lab,,,,no\n"
        "6,10.41.0.6/24,,lab,(unused),Sales,,\n7,10.41.0.7/24,,lab,camera,,,x\n8,10.41.0.8/24,,lab,,,no,\n"
        "9,10.41.0.9/24,Not in use,lab,camera,,,\n"
    )
    path = saved(tmp_path, text)

    def used(unnamed: str) -> list[str]:
        return [one["address"][8] for one in planned(run, path, "--unnamed", unnamed)["addresses"]]

    assert used("free") == ["1", "2", "3", "4", "5"]
    assert used("used") == ["1", "2", "3", "4", "5", "8"]


@pytest.mark.parametrize(
    "text",
    [
        "IP,Status,Owner\n10.41.0.5/24,Active,Unassigned\n",
        "IP,Description,Uplink\n10.41.0.5/24,Core router,unused\n",
        "IP,Name,In use\n10.41.0.5/24,,1\n",
        "IP,Name\n10.41.0.5/24,Unknown\n",
    ],
)
def test_a_row_that_shows_a_holder_is_never_free(run: Run, tmp_path: Path, text: str) -> None:
    assert ids(planned(run, saved(tmp_path, text), "--unnamed", "free")) == ["10.41.0.5/24 device-10.41.0.5"]


@pytest.mark.parametrize(
    "text",
    [
        "IP,Hostname,Root PW\n10.41.0.5/24,web,\n10.41.0.6/24,,sesame\n",
        "IP,AdminPass\n10.41.0.5/24,sesame1\n10.41.0.6/24,sesame2\n",
        "IP,Mot\n10.41.0.5/24,sesame!1\n10.41.0.6/24,sesame$2\n",
        "Network,10.41.0.0/24,Password,sesame\nName,IP\na,10.41.0.5\nb,10.41.0.6\n",
        "Name,IP,Kind,Key\na,10.41.0.5/24,,\nprinter,,TCP/IP,sesame\nRouter,DHCP,Network,sesame\nb,10.41.0.6/24,,\n",
        "IP|Password\n10.41.0.5/24|sesame1\n-|-\n10.41.0.6/24|sesame2\n",
    ],
)
def test_a_password_becomes_no_name_description_or_title(run: Run, tmp_path: Path, text: str) -> None:
    plan = planned(run, saved(tmp_path, text))
    assert len(addresses(plan)) == 2
    assert "sesame" not in json.dumps(plan)


def test_only_rows_with_a_real_name_become_one_machine_and_the_preview_says_so(run: Run, tmp_path: Path) -> None:
    rows = (f"10.41.0.{at}/24,{name},02005e10000{at}\n" for at, name in enumerate(("unknown", "unknown", "a", "a"), 1))
    plan = planned(run, saved(tmp_path, f"IP,Name,MAC\n{''.join(rows)}"))
    assert len(plan["machines"]) == 3
    assert "02:00:5e:10:00:04 becomes a further interface of the machine a" in notes(plan)


def test_the_node_of_a_guest_is_not_taken_for_its_name(run: Run, tmp_path: Path) -> None:
    path = saved(tmp_path, "Service,Node,IP,VM\ndns,n1,10.41.0.5/24,yes\nweb,n2,10.41.0.6/24,no\n")
    assert "(Service, Node, none)" in run("import", path).err


def test_the_switch_in_a_table_of_phpipam_is_no_name(run: Run, tmp_path: Path) -> None:
    text = "ip,hostname,device,port\n10.41.0.5/24,a,switch1,1\n10.41.0.6/24,,switch2,2\n"
    assert ids(planned(run, saved(tmp_path, text))) == ["10.41.0.5/24 a", "10.41.0.6/24 device-10.41.0.6"]


def test_what_is_left_out_is_named_but_never_shown(run: Run, tmp_path: Path) -> None:
    text = (
        "WiFi key: sesame\nIP,API key,Room,Name\n10.41.0.5/24,sesame1,7,a\n# root at 10.41.0.9 has sesame\n"
        "10.41.0.6/24,sesame2,8,,sesame\nTBD,sesame3,9\n10.41.0.7;sesame\n"
    )
    done = run("import", saved(tmp_path, text), "--dry-run")

    assert "sesame" not in done.out + done.err
    assert "these columns are left out: API key, Room" in done.out
    assert "headings and comments are left out: line 1\n" in done.out
    assert "file:4: taken for a heading or a comment" in done.out
    assert re.search("cells without a title are left out.*: line 5\n", done.out)
    assert "rows without an address are left out: line 6\n" in done.out


def test_many_free_rows_do_not_hide_the_columns_that_are_left_out(run: Run, tmp_path: Path) -> None:
    rows = "".join(f"10.41.0.{at}/24,free\n" for at in range(1, 50))
    done = run("import", saved(tmp_path, f"IP,Name\n{rows}Name,IP,Serial\na,10.42.0.5/24,77\n"))
    assert "this column is left out: Serial" in done.out


@pytest.mark.parametrize(
    "text",
    [
        "Name,Subnet,Gateway IP,Broadcast IP\nlab,10.41.1.0/24,10.41.1.1,10.41.1.255\n"
        "shop,10.41.2.0/24,10.41.2.1,10.41.2.255",
        "Name;Netzadresse;Maske;Standardgateway;Erste IP;Letzte IP\nlab;10.41.1.0;24;10.41.1.1;10.41.1.2;10.41.1.254\n"
        "shop;10.41.2.0;24;10.41.2.1;10.41.2.2;10.41.2.254\n",
        "VLAN,VLAN name,DHCP start,Network,Router address,DNS 1\n1,lab,10.41.1.50,10.41.1.0/24,10.41.1.1,10.41.1.2\n"
        "2,shop,10.41.2.50,10.41.2.0/24,10.41.2.1,10.41.2.2\n",
        "Zone,Range,Firewall,GW\nlab,10.41.1.0/24,10.41.1.2,10.41.1.1\nshop,10.41.2.0/24,10.41.2.2,10.41.2.1\n",
        "VLAN,Name,Gateway\n1,lab,10.41.1.1/24\n2,shop,10.41.2.1/24\n",
        "VLAN name,IP range\nlab,10.41.1.1/24\nshop,10.41.2.1/24\n",
        "Name,Network,Gateway IP,Broadcast IP\nlab,10.41.1.0,10.41.1.1,10.41.1.255\nshop,10.41.2.0,10.41.2.1,\n",
    ],
)
def test_a_table_of_subnets_gives_pools_and_no_devices(run: Run, tmp_path: Path, text: str) -> None:
    plan = planned(run, saved(tmp_path, text), "--prefix-len", "24")
    assert addresses(plan) == []
    lab = pool("10.41.1.0/24", gateway="10.41.1.1", description="lab")
    assert plan["pools"] == lab | pool("10.41.2.0/24", gateway="10.41.2.1", description="shop")


@pytest.mark.parametrize(
    ("titles", "row"),
    [
        ("Name,Mgmt IP,Subnet", "sw{0},10.41.{0}.2,10.41.{0}.0/24"),
        ("Hostname,VLAN,Subnet,Uplink", "sw{0},{0},10.41.{0}.0/24,10.41.{0}.2"),
        ("Name,Subnet,Uplink", "sw{0},10.41.{0}.0/24,10.41.{0}.2"),
        ("Name,IP,VLAN / Subnet", "sw{0},10.41.{0}.2,10.41.{0}.0/24"),
        ("Device,Interface / IP", "sw{0},10.41.{0}.2/24"),
        ("Hostname/IP,Label", "10.41.{0}.2/24,sw{0}"),
        ("Name,DNS Server IP", "sw{0},10.41.{0}.2/24"),
        ("Site,Router IP,Hostname", "north,10.41.{0}.2/24,sw{0}"),
    ],
)
def test_one_device_in_each_subnet_is_still_a_table_of_devices(run: Run, tmp_path: Path, titles: str, row: str) -> None:
    text = "\n".join((titles, row.format(1), row.format(2)))
    assert ids(planned(run, saved(tmp_path, text))) == ["10.41.1.2/24 sw1", "10.41.2.2/24 sw2"]


@pytest.mark.parametrize(
    "block",
    [
        "Site:,North\nSubnet:,10.41.{0}.0/24\nDefault gateway:,10.41.{0}.1\nDNS:,10.41.{0}.2\n",
        "Network,10.41.{0}.0\nSubnet mask,255.255.255.0\nGateway,10.41.{0}.1\nDHCP range,10.41.{0}.100-199\n,\n",
        "Gateway:,10.41.{0}.1,,Mask:,/24\n",
        "Network: 10.41.{0}.0/24\nGateway: 10.41.{0}.1\n",
        "10.41.{0}.0/24 (gateway 10.41.{0}.1)\n",
    ],
)
def test_a_title_block_above_each_table_tells_its_subnet_and_gateway(run: Run, tmp_path: Path, block: str) -> None:
    table = block + "IP,Name,Note\n10.41.{0}.5,nas{0},\n10.41.{0}.6,tv{0},\n"
    plan = planned(run, saved(tmp_path, table.format(1) + table.format(2)))
    assert ids(plan) == ["10.41.1.5/24 nas1", "10.41.1.6/24 tv1", "10.41.2.5/24 nas2", "10.41.2.6/24 tv2"]
    assert plan["pools"] == pool("10.41.1.0/24", gateway="10.41.1.1") | pool("10.41.2.0/24", gateway="10.41.2.1")


def test_devices_may_be_named_like_the_labels_of_a_title_block(run: Run, tmp_path: Path) -> None:
    text = "router,10.41.0.1/24\ndns,10.41.0.2\nName,IP\nnetwork,10.41.0.3\ngateway,10.41.0.4\nName,IP\nntp,10.41.0.5\n"
    assert [one.split()[1] for one in ids(planned(run, saved(tmp_path, text)))] == [
        *("router", "dns", "network", "gateway", "ntp")
    ]


@pytest.mark.parametrize(
    "text",
    [
        '# Lab\n\nSay "hello, to 10.9.0.0/16.\n\n## Rack 10.41.0.0/24\n\n| What | Where | Note |\n|:--|--:|---|\n'
        "| **nas** | `10.41.0.5` | a \\| b |\n| [tv](http://tv.example) | 10.41.0.6 (static) | |\n"
        "| phone | DHCP | |\n\n"
        "```\nip route add 10.8.0.0/16 | tee\n```\n\n| Service | Port | Program |\n|-|-|-|\n| web | 80 | one |\n",
        "Name | IP | Note\n--- | --- | ---\nnas | 10.41.0.5/24 | a \\| b\ntv | 10.41.0.6/24 |\n",
        '+------+----+------+\n| Name | IP | Note |\n+======+====+======+\n| nas | 10.41.0.5/24 | "a | b" |\n'
        "+------+----+------+\n| tv | 10.41.0.6/24 | |\n+------+----+------+\n",
        'Name  IP            Note\n----  ------------  ----\nnas   10.41.0.5/24  "a | b"\ntv    10.41.0.6/24\n',
        'Name IP Note\nnas 10.41.0.5/24 "a | b"\ntv 10.41.0.6/24\n',
    ],
    ids=["a page of a wiki", "no outer bars", "a grid", "underlined", "quotes"],
)
def test_the_lines_and_marks_of_a_drawn_table_are_no_content(run: Run, tmp_path: Path, text: str) -> None:
    plan = planned(run, saved(tmp_path, text))
    assert addresses(plan) == ["device 10.41.0.5/24 nas a | b", "device 10.41.0.6/24 tv"]
    assert list(plan["pools"]) == ["net-10.41.0.0-24"]


def test_words_in_place_of_values_are_no_errors(run: Run, tmp_path: Path) -> None:
    text = "IP,Mask,Name,MAC\n10.41.0.5,24,a,unknown\nDHCP,auto,b,\nVLAN 20,,Guests,\n10.41.0.x,24,c,?\n"
    plan = planned(run, saved(tmp_path, text))
    assert addresses(plan) == ["device 10.41.0.5/24 a"]
    assert "rows without an address are left out: lines 3-5" in notes(plan)


@pytest.mark.parametrize("span", ["10.41.0.100 - 10.41.0.199", "10.41.0.100-199"])
def test_a_range_in_a_table_needs_a_pool_that_does_not_issue_it(run: Run, tmp_path: Path, span: str) -> None:
    path = saved(tmp_path, f"IP,Name\n10.41.0.5/24,a\n{span},Guests\n")
    plan = planned(run, path)
    assert (ids(plan), plan["pools"]) == (["10.41.0.5/24 a"], pool("10.41.0.0/24"))
    [problem] = planned(run, path, "--no-pools")["problems"]
    assert "would issue the range 10.41.0.100-10.41.0.199" in problem["text"]


def test_a_later_line_of_a_hosts_file_gives_a_further_name(run: Run, tmp_path: Path) -> None:
    plan = planned(run, saved(tmp_path, "10.41.0.5 a\n10.41.0.6 b\n10.41.0.5 c\n"), "--prefix-len", "24")
    assert ids(plan) == ["10.41.0.5/24 a", "10.41.0.6/24 b"]
    assert "only the first name of an address is taken over: line 3" in notes(plan)


def workbook(tmp_path: Path, *sheets: str) -> Path:
    book = openpyxl.Workbook()
    for text in sheets:
        sheet = book.create_sheet()
        for line in text.splitlines():
            sheet.append(line.split(","))
    book.save(tmp_path / "plan.xlsx")
    return tmp_path / "plan.xlsx"


def test_unnamed_also_counts_in_a_table_that_has_no_names_yet(run: Run, tmp_path: Path) -> None:
    path = workbook(tmp_path, "IP,Name\n10.41.0.5/24,a", "IP,Name\n10.42.0.5/24,\n10.42.0.6/24,")
    assert ids(planned(run, path, "--unnamed", "free")) == ["10.41.0.5/24 a"]
    assert len(ids(planned(run, path, "--unnamed", "used"))) == 3
    assert "Say it with --unnamed" in run("import", path, "--dry-run").err


def test_a_title_counts_in_each_table_that_has_it(run: Run, tmp_path: Path) -> None:
    path = workbook(
        tmp_path, "IP,Name,Tag\n10.41.0.5/24,a,t1", "IP,Name\n10.42.0.5/24,b", "IP,Spare", "Tag,IP\nt2,10.43.0.5/24"
    )
    assert ids(planned(run, path, "--column", "name=tag")) == ["10.41.0.5/24 t1", "10.42.0.5/24 b", "10.43.0.5/24 t2"]
    assert len(ids(planned(run, path, "--column", "note=Spare"))) == 3
    assert "there is no column Tug, only IP, Name, Tag, Spare" in run("import", path, "--column", "name=Tug").err


def test_a_later_answer_replaces_an_earlier_one(run: Run, tmp_path: Path) -> None:
    path = saved(tmp_path, "IP,IP,Name\n10.41.0.5/24,10.41.1.5/24,a\n")
    assert ids(planned(run, path, "--column", "address=A", "--column", "address=B")) == ["10.41.1.5/24 a"]


def test_a_letter_counts_in_tables_that_stand_side_by_side(run: Run, tmp_path: Path) -> None:
    path = saved(tmp_path, "IP,Name,Tag,,IP,Name,Tag\n10.41.0.5/24,a,t1,,10.42.0.5/24,b,t2\n")
    assert ids(planned(run, path, "--column", "name=C")) == ["10.41.0.5/24 t1", "10.42.0.5/24 t2"]


def test_the_answers_for_some_tables_leave_the_others_as_they_are(run: Run, tmp_path: Path) -> None:
    path = workbook(
        tmp_path,
        "10.41.0.5/24,a,p\n10.41.0.6/24,b,q",
        "IP,Network,Short name,Long name\n10.42.0.5/24,20,c,r",
        "Name,Mask,IP\nd,25,10.43.0.5",
    )
    options: list[str] = []
    for _ in range(3):  # always the last column that the question offers
        role, offered = re.search(r"--column (\w+)=COLUMN \((.*)\)", run("import", path, *options).err).groups()
        options += shlex.split(f"--column {role}={offered.split(', ')[-1 if role == 'prefix' else -2]}")

    assert ids(planned(run, path, *options)) == ["10.41.0.5/24 p", "10.41.0.6/24 q", "10.42.0.5/24 r", "10.43.0.5/25 d"]


def test_the_options_for_a_second_column_of_addresses_work(run: Run, tmp_path: Path, launch) -> None:
    launch()
    path = workbook(
        tmp_path,
        "Name,IP,Subnet,MAC,Mgmt card\na,10.41.0.5,10.41.0.0/24,02005e100001,10.41.1.5/24\nb,10.41.0.6,10.41.0.0/24",
        "Name,IP,MAC\nc,10.42.0.5/24,02005e100002",
    )
    first = run("import", path, "--yes")
    again = run("import", path, "--yes", *shlex.split(re.search("again with (.*)", first.out)[1]))

    assert (first.status, again.status) == (0, 0), again.out
    leases = {one["address"]: one["id"] for one in json.loads(run("list", "--json").out)["leases"]}
    assert leases == {"10.41.0.5": "machine:a", "10.41.0.6": "b", "10.41.1.5": "a", "10.42.0.5": "machine:c"}


def test_an_ipv6_gateway_gets_the_id_that_release_0_3_gave_it(run: Run, tmp_path: Path) -> None:
    path = saved(tmp_path, "IP,Name,Gateway\nfd00:41::5/64,a,fd00:41::1\n")
    assert ids(planned(run, path, "--no-pools"))[0] == "fd00:41::1/64 gateway-fd00-41-1"


def test_a_row_that_has_got_a_name_keeps_its_lease(run: Run, tmp_path: Path, launch) -> None:
    launch()
    assert run("import", saved(tmp_path, "IP\n10.41.0.5/24\n"), "--yes").status == 0
    done = run("import", saved(tmp_path, "IP,Name\n10.41.0.5/24,a\n"), "--yes")
    assert (done.status, "the lease keeps its id device-10.41.0.5" in done.out) == (0, True)


@pytest.mark.parametrize("address", ["10.50.0.5", "10.50.0.5/32", "10.50.0.5/8", "fd00:50::5"])
def test_the_range_that_is_proposed_can_be_added(run: Run, tmp_path: Path, launch, address: str) -> None:
    launch()
    path = saved(tmp_path, f"IP,Name\n{address},a\n")
    assert run(*proposed(run("import", path, "--yes").out, "range add"), "--yes").status == 0
    assert run("import", path, "--yes", "--prefix-len", "24", "--prefix-len", "64").status == 0


def test_the_command_for_a_new_network_card_works(run: Run, tmp_path: Path, launch) -> None:
    launch()
    run("import", saved(tmp_path, "IP,Name,MAC\n10.41.0.5/24,a,02005e100001\n"), "--yes")
    path = saved(tmp_path, "IP,Name,MAC\n10.41.0.5/24,a,02005e100002\n")
    assert run(*proposed(run("import", path, "--yes").out, "machine add")).status == 0
    assert run("import", path, "--yes").status == 0


@pytest.mark.parametrize(
    ("text", "shape"),
    [
        ('// hosts\n[\n {"name": "a", "ip": "10.41.0.5"}\n]\n', "JSON"),
        ('{"hosts": [{"hw-address": "02:00:5e:10:00:01", "ip-address": "10.41.0.5"}]}', "JSON"),
        ('[{\n  # hosts\n  a = "10.41.0.5";\n}]\n', "a file with braces"),
        ('/* one\n two */ {"a": "10.41.0.5"}', "JSON"),
        ('<!-- hosts -->\n<network>\n <host name="a" ip="10.41.0.5"/>\n</network>\n', "XML or HTML"),
        ("# hosts\nall:\n  hosts:\n    a:\n      ansible_host: 10.41.0.5\n", "YAML"),
        ("---\n- name: a\n  ip: 10.41.0.5\n", "YAML"),
        ("# web\nupstream a {\n  server 10.41.0.5;\n}\n", "a file with braces"),
        ("[Network]\nAddress=10.41.0.5/24\nGateway=10.41.0.1\n", "a file of settings"),
    ],
)
def test_a_structured_file_is_no_table_unless_the_operator_says_so(
    run: Run, tmp_path: Path, text: str, shape: str
) -> None:
    done = run("import", path := saved(tmp_path, text), "--dry-run")
    assert (done.status, done.out) == (1, "")
    assert f"{path} is {shape}, and none of the formats" in done.err
    assert "none of the formats" not in run("import", path, "--dry-run", "--format", "table").err
