"""The packet filter of this host. A feature's rules are text in its own folder, and this room puts them in place.

Our own tables: hooks.py lists their chains, table.py writes a table, and loop.py keeps it while others change rules.
The tables of others: iptables.py and nftables.py add the rules of an `Opening`, and read.py and walk.py judge the rest.
"""
