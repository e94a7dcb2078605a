"""The labels of a lease that belongs to a CNI attachment: a container's interface in a network."""

NETWORK = "ringipam.network"
INTERFACE = "ringipam.interface"
SET = "ringipam.set"
SAME = (NETWORK, INTERFACE, SET)
"""A repeated ADD finds its lease by these labels and the container."""
POD = "ringipam.pod"
NAMESPACE = "ringipam.namespace"
HOST_NAME = "ringipam.hostname"
"""`POD`, `NAMESPACE` and `HOST_NAME` are what the runtime calls the container."""
NETNS = "ringipam.netns"
NETNS_ID = "ringipam.netns-id"
NETNS_MOUNT = "ringipam.netns-mount"
"""Where a namespace is mounted that the runtime names by a process, as `ctr` does. The address outlives that."""
SEEN_FROM = "ringipam.seen-from"
BOOT = "ringipam.boot"
ASKED_FOR = "ringipam.asked-for"
"""A request without CNI has returned the lease since the last ADD, so its container may run anywhere."""
CALL = "ringipam.call"
"""Marks a lease that was made in place of `route-table`. No two ADDs have the same value."""

REAP_INTERVAL_S = 30.0
"""How often the daemon looks for attachments whose containers are gone."""
