"""The labels of a lease that belongs to a CNI attachment: a container's interface in a network."""

NETWORK = "ringipam.network"
INTERFACE = "ringipam.interface"
SET = "ringipam.set"
SAME = (NETWORK, INTERFACE, SET)
"""A repeated ADD finds its lease by these labels and the container."""
NETNS = "ringipam.netns"
NETNS_ID = "ringipam.netns-id"
SEEN_FROM = "ringipam.seen-from"
BOOT = "ringipam.boot"
ASKED_FOR = "ringipam.asked-for"
"""A request without CNI has returned the lease since the last ADD, so its container may run anywhere."""
