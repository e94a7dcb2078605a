"""Taps for virtual machines. Only the ioctls of /dev/net/tun can make one (linux/if_tun.h)."""

import ctypes
import fcntl
import struct

from ringipam.kernel.links import ETHERNET
from ringipam.kernel.netlink import number_in, read_attributes
from ringipam.model.guests import Tap

TUNSETIFF = 0x400454CA
TUNSETPERSIST = 0x400454CB
TUNSETOWNER = 0x400454CC
SIOCSIFHWADDR = 0x8924
TAP_WITHOUT_HEADERS = 0x0002 | 0x1000
MULTI_QUEUE = 0x0100
ONLY_NEW = 0x8000
OWNER_ATTRIBUTE, MULTI_QUEUE_ATTRIBUTE = 1, 7


def read_tap(settings: bytes) -> Tap:
    """Read the settings that netlink tells of a link of the kind `tun`."""
    attributes = read_attributes(settings, 0)
    owner = number_in(attributes, OWNER_ATTRIBUTE) if OWNER_ATTRIBUTE in attributes else None
    return Tap(owner, bool(number_in(attributes, MULTI_QUEUE_ATTRIBUTE)))


def add_tap(name: str, mac: bytes, owner: int, *, is_multi_queue: bool) -> None:
    """Create a tap that stays when no program has it open. If the caller dies, no tap stays without its owner."""
    flags = TAP_WITHOUT_HEADERS | ONLY_NEW | (MULTI_QUEUE if is_multi_queue else 0)
    address = struct.pack("=16sH6s16x", name.encode(), ETHERNET, mac)
    with open("/dev/net/tun", "r+b", buffering=0) as device:
        fcntl.ioctl(device, TUNSETIFF, struct.pack("=16sH22x", name.encode(), flags))
        fcntl.ioctl(device, SIOCSIFHWADDR, address)  # at once, as udev replaces an address that is still random
        fcntl.ioctl(device, TUNSETOWNER, ctypes.c_int(owner).value)  # Python passes a signed number
        fcntl.ioctl(device, TUNSETPERSIST, 1)
