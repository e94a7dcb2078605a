"""A rule that bans single senders or other ports is no closed firewall, neither for DNS nor for the daemon's port."""

import os

import pytest
from lab import run

from ringipam.kernel.bans import without_bans
from ringipam.kernel.namespaces import add_namespace, inside, remove_namespace

FAIL2BAN = """
    nft 'add table inet f2b; add set inet f2b banned { type ipv4_addr; elements = { 198.51.100.7 }; }
        add chain inet f2b in { type filter hook input priority -1; }
        add rule inet f2b in meta l4proto tcp ip saddr @banned reject'
    iptables -A INPUT -s 198.51.100.7 -j DROP
    iptables -A INPUT -p tcp -m multiport --dports 25,3306 -j REJECT
    iptables -N SSH; iptables -A SSH -j DROP; iptables -A INPUT -p tcp --dport 22 -j SSH
"""


@pytest.mark.parametrize(
    "rule",
    [
        "tcp dport 22 ip saddr @banned reject with icmp port-unreachable",
        "ip6 saddr @banned6 drop",
        "ip saddr . tcp dport @banned drop",
        "ip saddr { 10.1.2.3, 8.8.0.0/16 } counter packets 0 bytes 0 drop",
        "tcp dport { 22, 8000-8999 } drop",
        "tcp dport 530 jump limits",
        "ct state invalid drop",
        "icmp type echo-request drop",
        "-A INPUT -s 198.51.100.7/32 -j REJECT --reject-with icmp-port-unreachable",
        "-A INPUT -m set --match-set crowdsec-blacklists src -j DROP",
        "-A INPUT -p tcp -m multiport --dports 22,8000:8999 -j f2b-sshd",
        "-A INPUT -m conntrack --ctstate INVALID -j DROP",
    ],
)
def test_a_ban_is_left_out(rule: str) -> None:
    assert without_bans(f"{rule}\n", 53) == ""


@pytest.mark.parametrize(
    "rule",
    [
        "type filter hook input priority filter; policy drop;",
        "reject with icmpx admin-prohibited",
        "reject with icmp type host-prohibited",
        'iifname "docker0" drop',
        'drop comment "all but tcp dport 22"',
        "ip saddr != @friends drop",
        "ip saddr != 198.51.100.7 drop",
        "ip saddr 172.16.0.0/12 drop",
        "ip saddr 0.0.0.0/0 drop",
        "udp dport { 22, 53 } drop",
        "udp dport 1-1023 drop",
        "udp dport != 22 drop",
        "udp dport @closed drop",
        "ct state invalid,new drop",
        "tcp dport 22 accept",
        "-P INPUT DROP",
        "-A INPUT ! -s 198.51.100.7/32 -j DROP",
        "-A INPUT -m set ! --match-set friends src -j DROP",
        "-A INPUT -p udp -m udp ! --dport 22 -j DROP",
        "-A INPUT -p udp -m udp --dport 1:1023 -j DROP",
        "-A INPUT -j ufw-before-input",
    ],
)
def test_a_rule_that_may_close_the_port_or_that_accepts_stays(rule: str) -> None:
    assert without_bans(f"{rule}\n", 53) == f"{rule}\n"


@pytest.mark.root
@pytest.mark.needs("nft", "iptables")
@pytest.mark.feature("dns", "setup")
def test_dns_and_setup_warn_of_a_closed_firewall_but_not_of_bans() -> None:
    from ringipam.features.dns.firewall import opening_rule
    from ringipam.features.setup.checks import firewall_warnings

    def check() -> None:
        run("sh", "-ec", FAIL2BAN)
        assert opening_rule("169.254.53.53") == ""
        assert firewall_warnings("tcp") == []

        run("nft", "add rule inet f2b in th dport { 53, 6783 } drop")
        assert opening_rule("169.254.53.53").startswith("nft insert rule inet f2b in ")
        assert len(firewall_warnings("tcp")) == 1

    name = f"ri{os.getpid()}-bans"
    add_namespace(name)
    try:
        inside(name, check)
    finally:
        remove_namespace(name)
