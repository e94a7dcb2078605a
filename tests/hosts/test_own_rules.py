"""An administrator's rules decide first. Only defaults are overridden. A rule that cuts the hosts apart is named."""

from collections.abc import Iterator
from functools import partial

import pytest
from lab import Host, Lab, run
from rulesets import nft, ufw

from ringipam.kernel.filter import iptables, nftables
from ringipam.kernel.filter.opening import Opening
from ringipam.kernel.namespaces import inside
from ringipam.model.address import parse_cidr

pytestmark = [pytest.mark.long, pytest.mark.root, pytest.mark.needs("iptables", "nft")]

RANGE = "10.32.0.0/12"
OPENING = Opening(6783, [parse_cidr(RANGE)], [], ["br0"])
OURS = "-j RINGIPAM-6783"
RECIPE = "-A DOCKER-USER ! -s 198.51.100.0/24 -i br0 -j DROP"
CLOSE_DB = "-d 10.32.0.7/32 -j DROP"


@pytest.fixture(scope="module")
def machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Host]:
    with Lab(tmp_path_factory.mktemp("lab"), 1) as lab:
        script = "ip link add dk0 type bridge; ip address add 10.32.0.1/24 dev dk0"
        run(*lab.hosts[0].inside, "sh", "-ec", script)
        yield lab.hosts[0]


@pytest.fixture
def host(machine: Host) -> Host:
    if not iptables.announces_changes():
        pytest.skip("needs iptables-nft")
    nft(machine, "flush ruleset")
    return machine


def restore(host: Host, *rules: str, table: str = "filter") -> None:
    """Carry out commands of iptables. The chains that they append to are made."""
    chains = {rule.split()[1] for rule in rules if rule.startswith("-A")} - {"FORWARD", "INPUT", "PREROUTING"}
    lines = f"*{table}", *(f":{chain} - [0:0]" for chain in chains), *rules, "COMMIT\n"
    run(*host.inside, "iptables-restore", "--noflush", input_text="\n".join(lines))


def look(host: Host) -> list[str]:
    """Look twice as a daemon does, and return the rules that it warns of."""
    admit = partial(inside, host.namespace, partial(iptables.admit, OPENING, {}))
    first = admit()
    assert admit() == (0, first.blocks), "the rules come to rest"
    return [block.rule for block in first.blocks]


def chain(host: Host, name: str = "FORWARD", table: str = "filter") -> list[str]:
    listed = run(*host.inside, "iptables", "-t", table, "-S", name)
    return [line.split(" ", 2)[2] for line in listed.splitlines()[1:]]


def test_our_call_moves_behind_rules_but_stays_before_the_default_and_its_log(host: Host) -> None:
    end = ["-j LOG", "-j REJECT --reject-with icmp-port-unreachable"]
    restore(host, *(f"-A FORWARD {rule}" for rule in (OURS, CLOSE_DB, *end)), "-A RINGIPAM-6783 -j RETURN")

    assert look(host) == []
    assert chain(host) == [CLOSE_DB, OURS, *end]


def test_a_drop_of_everything_that_is_put_ahead_of_us_stays_there_and_is_named(host: Host) -> None:
    look(host)
    restore(host, "-I FORWARD -j DROP")

    assert look(host) == ["-A FORWARD -j DROP"]
    assert chain(host) == ["-j DROP", OURS]


def test_the_default_of_a_called_chain_is_overridden_but_not_its_rules(host: Host) -> None:
    restore(host, f"-A MINE {CLOSE_DB}", "-A MINE -j DROP", "-A FORWARD -j MINE")

    assert look(host) == []
    assert chain(host, "MINE") == [CLOSE_DB, OURS, "-j DROP"]

    inside(host.namespace, iptables.withdraw)
    assert "RINGIPAM" not in run(*host.inside, "iptables", "-S")


@pytest.mark.parametrize("call", ["-j PROTECT", "-g PROTECT"])
def test_a_drop_behind_a_return_for_other_targets_is_a_rule_and_our_older_call_leaves_it(host: Host, call: str) -> None:
    others = "! -d 10.32.0.7/32 -j RETURN"
    protect = (f"-A PROTECT {rule}" for rule in (others, OURS, "-j DROP"))
    restore(host, "-A RINGIPAM-6783 -j RETURN", *protect, f"-A FORWARD {OURS}", f"-A FORWARD {call}")

    assert look(host) == []
    assert chain(host) == [call, OURS]
    assert chain(host, "PROTECT")[:2] == [others, "-j DROP"]


def test_a_chain_that_also_guards_the_host_gets_no_rule_of_ours(host: Host) -> None:
    restore(host, "-A BOTH -p tcp --dport 22 -j ACCEPT", "-A BOTH -j DROP", "-A FORWARD -j BOTH", "-A INPUT -j BOTH")
    assert look(host) == []
    assert chain(host) == [OURS, "-j BOTH"]

    restore(host, f"-I BOTH {CLOSE_DB}")
    assert look(host) == ["-A BOTH -j DROP"]
    assert OURS not in chain(host, "BOTH")


def test_in_raw_we_stand_behind_an_administrator_and_before_docker(host: Host) -> None:
    docker = "-d 10.32.0.2/32 ! -i dk0 -j DROP"
    restore(host, f"-A PREROUTING {CLOSE_DB}", f"-A PREROUTING {docker}", table="raw")

    assert look(host) == []
    assert chain(host, "PREROUTING", "raw") == [CLOSE_DB, OURS, docker]


@pytest.mark.parametrize(
    ("ahead", "is_named"),
    [
        ("", True),
        ("-m conntrack --ctstate RELATED,ESTABLISHED -j RETURN", True),
        ("-p tcp -m tcp --dport 443 -j RETURN", True),
        ("-i wg0 -j RETURN", True),
        ("-m mark --mark 0x4000/0x4000 -j ACCEPT", True),
        (f"-s {RANGE} -j RETURN", False),
        ("-s 10.0.0.0/8 -d 10.0.0.0/8 -j ACCEPT", False),
        ("-s 10.40.0.0/13 -j RETURN", False),
        ("-o dk+ -j RETURN", False),
        ("-m mac --mac-source 02:00:00:00:00:01 -j RETURN", False),
    ],
)
def test_the_recipe_for_docker_user_is_named_unless_the_cluster_may_be_exempt(
    host: Host, ahead: str, is_named: bool
) -> None:
    restore(host, f"-A DOCKER-USER {ahead}", RECIPE, "-A FORWARD -j DOCKER-USER")

    assert look(host) == ([RECIPE] if is_named else [])


def test_rules_for_some_packets_and_those_of_docker_and_of_engines_are_not_named(host: Host) -> None:
    rules = (
        CLOSE_DB,
        "-p udp -j DROP",
        "-p tcp --dport 25 -j DROP",
        "-m state --state INVALID -j DROP",
        "-i eth9 -j DROP",
    )
    restore(
        host,
        *(f"-A FORWARD {rule}" for rule in rules),
        "-A DOCKER-INTERNAL ! -i dk0 -o dk0 -j DROP",
        "-A FORWARD -j DOCKER-INTERNAL",
        "-A cali-FORWARD -j DROP",
        "-A FORWARD -j cali-FORWARD",
    )

    assert look(host) == []


def test_the_rule_that_leads_to_a_logged_drop_is_named(host: Host) -> None:
    restore(host, "-A REFUSE -j LOG", "-A REFUSE -j DROP", "-A FORWARD -o br0 -j REFUSE")

    assert look(host) == ["-A FORWARD -o br0 -j REFUSE"]


def test_a_rule_that_leads_past_ours_to_the_policy_is_named(host: Host) -> None:
    restore(host, "-P FORWARD DROP", f"-A FORWARD -s {RANGE} -j RETURN")

    assert look(host) == [f"-A FORWARD -s {RANGE} -j RETURN"]


@pytest.mark.needs("ufw")
def test_the_rules_of_ufw_decide_first_and_its_default_does_not(host: Host) -> None:
    with ufw(host) as shell:
        shell("ufw default reject routed")
        assert look(host) == []
        assert chain(host)[2:5] == ["-j ufw-after-forward", OURS, "-j ufw-after-logging-forward"]

        shell("ufw route deny in on br0")
        assert look(host) == ["-A ufw-user-forward -i br0 -j DROP"]


def look_at_nftables(host: Host, opening: Opening = OPENING) -> list[str]:
    admit = partial(inside, host.namespace, partial(nftables.admit, opening))
    found = admit()
    before = inside(host.namespace, nftables.generation)
    assert admit() == found
    assert inside(host.namespace, nftables.generation) == before, "the rules come to rest"
    return [block.rule for block in found.values()]


def order(host: Host, name: str = "passing") -> list[str]:
    """The first word of each rule, and `ours` for a series of our rules between hosts."""
    words: list[str] = []
    for line in nft(host, f"list chain inet mine {name}").splitlines()[2:-2]:
        word = "ours" if "between hosts" in line else line.split()[0]
        if word != "type" and (word != "ours" or words[-1:] != ["ours"]):
            words.append(word)
    return words


def mine(host: Host, rules: str, more: str = "") -> None:
    nft(host, f"table inet mine {{\n{more}\nchain passing {{ type filter hook forward priority 0; {rules}; }}\n}}")


def test_in_nftables_ours_stand_between_the_rules_and_the_default(host: Host) -> None:
    states = "ct state vmap { established : accept, invalid : drop }"
    mine(host, f'ip daddr 10.32.0.7 drop; {states}; log prefix "drop: "; counter reject with icmpx admin-prohibited')
    assert look_at_nftables(host) == []
    assert order(host) == ["ip", "ct", "ours", "log", "counter"]

    nft(host, "insert rule inet mine passing drop")
    with_a_host = OPENING._replace(hosts=[parse_cidr("192.168.77.2/32")])
    assert look_at_nftables(host, with_a_host) == ["drop"]
    assert order(host) == ["drop", "ip", "ct", "ours", "log", "counter"]


def test_in_nftables_the_default_of_a_called_chain_is_overridden(host: Host) -> None:
    mine(host, "jump inner", "chain inner { ip daddr 10.32.0.7 drop; drop; }")

    assert look_at_nftables(host) == []
    assert order(host, "inner") == ["ip", "ours", "drop"]

    inside(host.namespace, nftables.withdraw)
    assert "ringipam" not in nft(host, "list ruleset")


def test_in_nftables_a_drop_behind_a_return_for_other_targets_is_a_rule(host: Host) -> None:
    mine(host, "jump inner; reject", "chain inner { ip daddr != 10.32.0.7 return; drop; }")

    assert look_at_nftables(host) == []
    assert (order(host), order(host, "inner")) == (["jump", "ours", "reject"], ["ip", "drop"])


def test_a_chain_to_which_a_map_may_lead_the_hosts_own_packets_gets_no_rule_of_ours(host: Host) -> None:
    more = """
        chain inner { tcp dport 22 accept; drop; }
        map ways { type ifname : verdict; elements = { "br0" : jump inner }; }
        chain arriving { type filter hook input priority 0; iifname vmap @ways; }
    """
    mine(host, "jump inner", more)

    assert look_at_nftables(host) == []
    assert (order(host), order(host, "inner")) == (["ours", "jump"], ["tcp", "drop"])


@pytest.mark.parametrize(
    ("rules", "named"),
    [
        ('iifname "br0" ip saddr != 198.51.100.0/24 drop', ['iifname "br0" ip saddr != 198.51.100.0/24 drop']),
        ("ct state vmap { established : accept, new : drop }", ["ct state vmap { established : accept, new : drop }"]),
        (f'ip saddr {RANGE} accept; iifname "br0" drop', []),
        ('iifname "br0" ip6 saddr != fd00::/8 drop', []),
        ('ip saddr @friends accept; iifname "br0" drop', []),
        ("tcp dport { 25, 465 } reject; ct state invalid drop", []),
    ],
)
def test_in_nftables_only_a_rule_that_cuts_the_hosts_apart_is_named(host: Host, rules: str, named: list[str]) -> None:
    mine(host, rules, "set friends { type ipv4_addr; }")

    assert look_at_nftables(host) == named
