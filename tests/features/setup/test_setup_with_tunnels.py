"""`setup` offers tunnels, prepares a host for them, and waits for handshakes (docs/tunnels.md)."""

import json
import shutil
import tomllib
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from installations import Installation, result
from lab import Lab
from rulesets import drop_foreign_addresses

from ringipam.features import FEATURES
from ringipam.kernel.wireguard import is_in_kernel

pytestmark = [pytest.mark.long, pytest.mark.feature("routes")]
Hosts = tuple[Installation, Installation]
CONFIG, CONFLIST = "etc/ringipam/ringipam.toml", "etc/cni/net.d/10-ringipam.conflist"
DROP_IN = "etc/systemd/system/ringipam.service.d/wireguard-go.conf"
SETUP = ("setup", "--password-file", "/mnt/password")
OWN_TUN = "mount -t tmpfs none /dev/net; mknod -m 0666 /dev/net/tun c 10 200; ln -s /run /var/run"
"""What `wireguard-go` expects of a host. The changes stay in the host's mount namespace."""
WITHOUT_UDP = (
    "nft 'add table inet f; add chain inet f in { type filter hook input priority 0; };"
    " add rule inet f in tcp dport 6783 accept; add rule inet f in meta l4proto udp drop'"
)


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[Hosts]:
    """Two hosts in a cloud."""
    if missing := [name for name in ("nft", "useradd", "setpriv", "wireguard-go") if not shutil.which(name)]:
        pytest.skip(f"needs {missing}")
    with Lab(tmp_path, 2) as lab, ExitStack() as stack:
        drop_foreign_addresses(lab)
        h1, h2 = (stack.enter_context(closing(Installation(host))) for host in lab.hosts)
        for host in h1, h2:
            (host.root / "mnt/password").write_bytes(lab.password.read_bytes())
            host.shell(OWN_TUN)
        yield h1, h2


def mtu_of_containers(host: Installation) -> int:
    return int(json.loads(host.files()[CONFLIST])["plugins"][0].get("mtu", 1500))


def what_is_left(host: Installation) -> str:
    return host.shell("{ ip link; nft list ruleset; } 2>&1 | grep -i ringipam || true")


def decline_the_rest(host: Installation, *arguments: str, offer: str) -> str:
    """Set up a first host, with the default answer to the offer of tunnels. Returns the screen."""
    terminal = host.type("setup", "--iprange", "10.9.0.0/16", *arguments)
    further = [question for name, question in (("dns", "(DNS)"), ("page", "Serve a page")) if name in FEATURES]
    for question in "Other hosts", offer, *further:
        terminal.answer(question, "")
    terminal.answer("continue?", "y")
    assert terminal.end() == 0, terminal.screen
    return terminal.screen


@pytest.mark.root
def test_a_first_host_proposes_tunnels_and_a_joining_host_follows(hosts: Hosts) -> None:
    h1, h2 = hosts
    h2.shell("useradd --system ringipam")  # as a package does

    decline_the_rest(h1, "--cni", "--password-file", "/mnt/password", offer="(UDP port 6783)? [Y/n]")
    joined = h2.json(*SETUP, "--cni", h1.address)

    assert (joined["tunnels"], joined["paths"]) == (True, [{"host": "h1", "result": "ok", "detail": ""}])
    assert "tunnels" not in tomllib.loads(h2.files()[CONFIG].decode())
    assert mtu_of_containers(h1) == mtu_of_containers(h2) == 1420
    assert not h2.json("setup", "--tunnels")["changed"]
    for host in h2, h1:  # the last host does not leave, and its tunnel's address is no reason for --drop-leases
        host.json("uninstall", "--delete-data")
        assert what_is_left(host) == ""
    assert h2.shell("find /run -group ringipam") == ""


@pytest.mark.root
def test_a_joining_host_names_its_closed_udp_port(hosts: Hosts) -> None:
    h1, h2 = hosts
    h2.shell(WITHOUT_UDP)
    h1.json(*SETUP, "--tunnels")

    joined = h2.json(*SETUP, h1.address)

    assert [(one["host"], one["result"]) for one in joined["paths"]] == [("h1", "failed")]
    assert "no handshake: open UDP port 6783" in joined["paths"][0]["detail"]
    assert "dport 6783" in str(joined["warnings"]).partition("Open it with")[2]
    assert "UDP port 6783" in str(joined["warnings"])
    assert "TCP port" not in str(joined["warnings"])


@pytest.mark.root
def test_a_ring_gets_no_tunnels_unasked_and_a_host_that_expects_them_warns(hosts: Hosts) -> None:
    h1, h2 = hosts
    h2.pretend_systemd(may_change_routes=True)

    assert h1.json(*SETUP)["tunnels"] is False
    assert "tunnels" not in tomllib.loads(h1.files()[CONFIG].decode())
    assert "wireguard" not in str(h2.json(*SETUP, h1.address, "--dry-run"))

    config = h1.files()[CONFIG]
    (warning,) = (text for text in h1.json("setup", "--tunnels")["warnings"] if "is encrypted" in text)
    assert "`ringipam tunnels on`" in warning
    joined = h2.json(*SETUP, "--tunnels", h1.address)
    assert "its containers reach no other host: run `ringipam tunnels on`" in str(joined["warnings"])
    assert [(path["result"], "this host has --tunnels" in path["detail"]) for path in joined["paths"]] == [
        ("failed", True)
    ]
    assert h1.files()[CONFIG] == config
    assert result(h1.start("tunnels", "--json"))["state"] == "off"

    assert (DROP_IN in h2.files()) is not is_in_kernel()
    (h2.root / DROP_IN).unlink(missing_ok=True)
    daemon = h2.daemon()
    h2.json("setup", "--tunnels")
    assert (DROP_IN in h2.files()) is (h2.daemon() != daemon) is not is_in_kernel()
    h2.json("uninstall")
    assert not (h2.root / DROP_IN).parent.exists()


@pytest.mark.root
def test_a_host_without_wireguard_proposes_no_tunnels_and_says_what_to_install(hosts: Hosts) -> None:
    h1, h2 = hosts
    for host in hosts:
        host.shell('mount --bind /dev/null "$(command -v wireguard-go)"')
    if is_in_kernel():
        assert "no WireGuard" not in str(h1.json(*SETUP, "--tunnels", "--dry-run")["warnings"])
        return

    screen = decline_the_rest(h1, offer="(UDP port 6783)? [y/N]")

    assert "this host has no WireGuard, so tunnels are not proposed" in screen
    assert "tunnels" not in tomllib.loads(h1.files()[CONFIG].decode())
    assert "apt install wireguard-go" in str(h2.json(*SETUP, "--tunnels", "--dry-run")["warnings"])
