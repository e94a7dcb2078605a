"""What the reader of firewalls says of single rules. A ban closes nothing, and what it cannot judge is unknown."""

import pytest

from ringipam.kernel.filter.read import Hook, from_iptables, from_nft
from ringipam.kernel.filter.walk import ANYWHERE, Packet, verdict
from ringipam.model.address import parse_cidr

QUESTION = Packet(ANYWHERE[4], parse_cidr("169.254.53.53/32"), "docker0", protocol="udp", port=53)


def outcome(text: str, *, drop_policy: str = "", packet: Packet = QUESTION) -> str:
    """Walk through a chain with this rule. Each other chain drops everything."""
    rules = [from_iptables(text)] if text.startswith("-A") else list(from_nft(text, 0))
    refusing = list(from_nft("drop", 0))
    found = verdict(lambda chain: rules if chain == "in" else refusing, Hook("input", "in", drop_policy), packet)
    if found.passes:
        return "passes"
    return "unknown" if found.dropped_by is None else f"dropped by {found.dropped_by.text}"


@pytest.mark.parametrize(
    "rule",
    [
        "udp dport 53 ip saddr @banned reject with icmp port-unreachable",
        "ip6 saddr @banned6 drop",
        "ip saddr . udp dport @banned drop",
        "ip saddr { 10.1.2.3, 8.8.0.0/16, 9.0.0.1-9.0.0.7 } counter packets 0 bytes 0 drop",
        "udp dport { 22, 8000-8999 } drop",
        "udp dport 530 jump limits",
        "tcp dport 53 drop",
        "ct state invalid drop",
        "icmp type echo-request drop",
        "meta pkttype { broadcast, multicast } drop",
        'iif != "lo" ip daddr 127.0.0.0/8 drop',
        "udp dport 53 add @flood { ip saddr limit rate over 100/second } drop",
        "ip protocol . th dport { tcp . 22, udp . 123 } drop",
        "-A INPUT -s 198.51.100.7/32 -j REJECT --reject-with icmp-port-unreachable",
        "-A INPUT -m set --match-set crowdsec-blacklists src -j DROP",
        "-A INPUT -p udp -m multiport --dports 22,8000:8999 -j f2b-sshd",
        "-A INPUT -m conntrack --ctstate INVALID -j DROP",
        "-A INPUT -s 100.64.0.0/10 ! -i tailscale0 -j DROP",
        "-A INPUT -m mark --mark 0x8000/0x8000 -j DROP",
        "-A INPUT -f -j DROP",
    ],
)
def test_a_ban_or_a_rule_for_other_packets_closes_nothing(rule: str) -> None:
    assert outcome(rule) == "passes"


@pytest.mark.parametrize(
    "rule",
    [
        "reject with icmpx admin-prohibited",
        "reject with icmp type host-prohibited",
        'iifname "docker0" drop',
        'drop comment "all but tcp dport 22"',
        "ip saddr 0.0.0.0/0 drop",
        "udp dport { 22, 53 } drop",
        "udp dport 1-1023 drop",
        "udp dport != 22 drop",
        "udp dport 53 goto refuse",
        "ct state invalid,new drop",
        "-A INPUT -p udp -m udp ! --dport 22 -j DROP",
        "-A INPUT -p udp -m udp --dport 1:1023 -j DROP",
        "-A INPUT -i docker+ -j REFUSE",
    ],
)
def test_a_rule_that_closes_the_port_is_named(rule: str) -> None:
    assert outcome(rule) == f"dropped by {rule}"


@pytest.mark.parametrize(
    "rule",
    [
        "ip saddr != @friends drop",
        "ip saddr != 198.51.100.7 drop",
        "ip saddr 172.16.0.0/12 drop",
        "udp dport @closed drop",
        "udp dport > 22 drop",
        "udp dport domain drop",
        "ip protocol . th dport != { tcp . 22, udp . 53 } drop",
        "meta mark . udp dport { 0x00000001 . 22 } drop",
        "meta mark 0x00000001 drop",
        "add @seen { ip saddr . udp dport timeout 1m } drop",
        "iifname vmap @ways",
        "queue to 1",
        "-A INPUT ! -s 198.51.100.7/32 -j DROP",
        "-A INPUT -m set ! --match-set friends src -j DROP",
        "-A INPUT -m time --timestart 22:00:00 -j DROP",
    ],
)
def test_a_rule_that_may_close_the_port_gives_no_answer(rule: str) -> None:
    assert outcome(rule) == "unknown"


@pytest.mark.parametrize("rule", ["ip saddr 198.51.100.7 accept", "ip saddr @friends accept", "meta mark 1 accept"])
def test_a_rule_that_may_open_the_port_gives_no_answer(rule: str) -> None:
    assert outcome(rule, drop_policy="policy drop") == "unknown"


@pytest.mark.parametrize(
    ("rule", "protocols"),
    [
        ("tcp dport 53 accept", ["tcp"]),
        ("udp dport { 53, 6783 } counter accept", ["udp"]),
        ("meta l4proto { tcp, udp } th dport 53 accept", ["tcp", "udp"]),
        ("th dport 53 accept", ["tcp", "udp"]),
        ("-A INPUT -p udp -m udp --dport 53 -j ACCEPT", ["udp"]),
        ("udp dport 530 accept", []),
    ],
)
def test_a_rule_opens_the_port_only_for_its_protocol(rule: str, protocols: list[str]) -> None:
    for protocol in "tcp", "udp":
        found = outcome(rule, drop_policy="policy drop", packet=QUESTION._replace(protocol=protocol))
        assert found == ("passes" if protocol in protocols else "dropped by policy drop")
