"""The checks of kernel/wireguard.py that test_tunnels_kernel.py runs on Debian's kernel.

Our code runs in a thread that has only CAP_NET_ADMIN. The program `wg` is the witness, and sets up the other end.
"""

import ctypes
import os
import subprocess
import time
from base64 import b64decode, b64encode
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from ringipam.kernel import wireguard
from ringipam.kernel.addresses import put_own_address
from ringipam.kernel.links import bring_up, link_named
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.wireguard import Change, Endpoint
from ringipam.model.address import Cidr, parse_address, parse_cidr

NAME, PORT = "ringipam-6783", 6783
NEAR, FAR = ("10.32.0.1", "fd32::1"), ("10.40.5.219", "fd32:0:0:5db::1")
PREFIXES = {parse_cidr(text) for n in range(1_500) for text in (f"10.40.{n >> 8}.{n & 255}/32", f"fd32:0:0:{n:x}::/64")}
CAP_NET_ADMIN, CAPABILITIES_V3 = 12, 0x20080522


def keep_only_net_admin() -> None:
    """Capabilities belong to a thread."""
    header = (ctypes.c_uint32 * 2)(CAPABILITIES_V3, 0)
    sets = (ctypes.c_uint32 * 6)(1 << CAP_NET_ADMIN, 1 << CAP_NET_ADMIN)
    assert ctypes.CDLL(None).capset(header, sets) == 0
    assert "CapEff:\t0000000000001000" in Path("/proc/thread-self/status").read_text()


SERVICE = ThreadPoolExecutor(1, initializer=keep_only_net_admin)


def ours(function: Callable[..., Any], *arguments: object) -> Any:
    return SERVICE.submit(function, *arguments).result()


def shell(script: str) -> str:
    return subprocess.run(["sh", "-ec", script], stdout=subprocess.PIPE, text=True, check=True).stdout


def witnessed() -> dict[bytes, set[Cidr]]:
    rows = map(str.split, shell(f"wg show {NAME} allowed-ips").splitlines())
    return {b64decode(key): {parse_cidr(one) for one in prefixes if one != "(none)"} for key, *prefixes in rows}


def assert_peers(device: wireguard.Device, wanted: dict[bytes, set[Cidr]]) -> None:
    assert witnessed() == wanted
    assert {key: peer.allowed for key, peer in ours(device.read).peers.items()} == wanted


def answers(address: str, wait_s: int = 60) -> bool:
    return subprocess.run(["ping", "-q", "-c1", f"-w{wait_s}", "-s1300", address], check=False).returncode == 0


def make_interface(netlink: Netlink) -> wireguard.Device:
    wireguard.check_port(PORT)
    wireguard.create(netlink, NAME)
    link = link_named(netlink, NAME)
    assert link is not None
    device = wireguard.device(NAME, link.kind)
    assert device.backend == "kernel"
    assert device.read() == (b"", 0, {})
    device.start(PORT)
    bring_up(netlink, link.number, 1_420)
    for address in NEAR:
        put_own_address(netlink, link.number, parse_address(address))
    return device


def make_far_end(near_key: bytes) -> bytes:
    """Return its key. It has no endpoint for this end, and answers to where packets come from."""
    printed = shell(f"""
        ip netns add far
        ip link add near0 type veth peer name far0 netns far
        ip address add 198.51.100.1/24 dev near0; ip address add fd77::1/64 dev near0 nodad
        ip address add fe80::1/64 dev near0 nodad; ip link set near0 up
        ip route add 10.40.0.0/16 dev {NAME}; ip route add fd32::/48 dev {NAME}
        ip netns exec far sh -ec '
            ip address add 198.51.100.2/24 dev far0; ip address add fd77::2/64 dev far0 nodad
            ip address add fe80::2/64 dev far0 nodad; ip link set far0 up
            ip link add wg0 type wireguard
            umask 077; wg genkey > /run/key
            wg set wg0 private-key /run/key listen-port 7000 \\
                peer {b64encode(near_key).decode()} allowed-ips {",".join(NEAR)}
            ip address add {FAR[0]}/12 dev wg0; ip address add {FAR[1]}/48 dev wg0; ip link set wg0 up
            wg show wg0 public-key'
    """)
    return b64decode(printed)


def main() -> None:
    assert "wireguard" not in Path("/proc/modules").read_text()
    assert ours(wireguard.is_in_kernel)
    netlink = ours(Netlink)
    device = ours(make_interface, netlink)
    state = ours(device.read)
    assert (state.key, state.port) == (b64decode(shell(f"wg show {NAME} public-key")), PORT)
    far = make_far_end(state.key)

    print("3,000 prefixes, and packets to endpoints of each kind")
    ours(device.change, [Change(far, PREFIXES, keepalive_s=25)])
    assert_peers(device, {far: PREFIXES})
    assert ours(device.read).peers[far].handshake_s == 0
    assert shell(f"wg show {NAME} persistent-keepalive").split()[1] == "25"
    card = ours(link_named, netlink, "near0").number
    for address, scope in ("198.51.100.2", 0), ("fd77::2", 0), ("fe80::2", card):
        endpoint = Endpoint(parse_address(address), 7_000, scope)
        ours(device.change, [Change(far, endpoint=endpoint)])
        assert all(map(answers, FAR))
        assert ours(device.read).peers[far].endpoint == endpoint
    assert 0 <= time.time() - ours(device.read).peers[far].handshake_s < 600

    print("many peers take prefixes away, and are removed")
    taken = {os.urandom(32): {prefix} for prefix in [parse_cidr(f"{FAR[0]}/32"), *sorted(PREFIXES, key=str)[-999:-600]]}
    left = PREFIXES.difference(*taken.values())
    ours(device.change, [Change(key, prefixes) for key, prefixes in taken.items()])
    assert_peers(device, {far: left, **taken})
    ours(device.change, [Change(key, is_removed=True) for key in taken])
    assert_peers(device, {far: left})
    assert not answers(FAR[0], 1)

    print("a peer that is made and removed in one call takes prefixes with it")
    kept, other = {parse_cidr(f"{FAR[0]}/32")}, os.urandom(32)
    ours(device.change, [Change(far, kept), Change(other, left), Change(other, is_removed=True)])
    assert_peers(device, {far: kept})
    assert answers(FAR[0])

    print("a peer that is removed and added again in one call shakes hands anew")
    again = [Change(other, kept), Change(far, is_removed=True), Change(far, kept, endpoint, 25)]
    before_s = ours(device.read).peers[far].handshake_s
    time.sleep(1)
    ours(device.change, [*again, Change(other, is_removed=True)])
    assert_peers(device, {far: kept})
    assert answers(FAR[0])
    assert ours(device.read).peers[far].handshake_s > before_s

    ours(wireguard.withdraw, netlink)
    assert ours(link_named, netlink, NAME) is None


if __name__ == "__main__":
    main()
