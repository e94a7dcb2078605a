"""The labels of a lease that belongs to a CNI attachment: a container's interface in a network."""

NETWORK = "ringipam.network"
INTERFACE = "ringipam.interface"
SET = "ringipam.set"
NETNS = "ringipam.netns"
NETNS_ID = "ringipam.netns-id"
SEEN_FROM = "ringipam.seen-from"
BOOT = "ringipam.boot"
