"""Containers find each other by name (docs/dns.md).

    leases, engines ──▶ publisher.py ══ messages ══▶ subscriber.py ──▶ index.py ──▶ directory.py ──▶ server.py
                        audience.py                  comparison.py                  candidates.py    askers.py
      on every host, once it is asked                                  on hosts with --dns

Each host is the only writer of its own table of names. No host stores or passes on the table of another, so no third
host can revive the name of a container that has ended. No address depends on a name.
"""

COMMANDS = {"Connect containers": ("dns",)}
