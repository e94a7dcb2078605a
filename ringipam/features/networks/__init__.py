"""Networks: containers of one network reach each other, and other containers do not (docs/networks.md).

A network is a table of the address plan that names the subnets of pools. Each host filters the packets that it forwards
by their addresses, so nothing has to follow the containers.

    requests.py ──▶ creating.py, rules.py ──▶ the plan ──▶ host.py ──▶ filter.py ──▶ table.py ──▶ nftables

It fails closed. Only hosts that can filter have the tag that the pools demand, so the others issue nothing there. Nor
do they or their containers get in.

The same table keeps tenants apart, and Docker networks of different names:

    Docker's list ──▶ docker_names.py ──▶ what hosts tell ──▶ host.py ──▶ apart_filter.py ──▶ table.py

The receiver's filter is enough, as each host seals its own packets (seal.py, trust.py).
"""

COMMANDS = {"Connect containers": ("network",)}
