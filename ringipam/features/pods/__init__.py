"""Pods keep their addresses, and namespaces choose pools (docs/kept-addresses.md).

    CNI ──▶ host.py ──▶ choices.py    which address, or which pools, to ask for
                   └──▶ updater.py ─▶ stays.py    the documents `stays/ADDRESS`
                        tables.py     `[keep]` and `[namespaces]` of the plan
                        gateways.py   gives back the gateways that no pod needs

A document remembers the address of a pod, and the pod's next ADD claims that address, as `--ip` does. Every running
container has an ordinary lease on its own host, and no address is granted while a lease covers it (safety.md S32). So
a wrong document can cost a pod its address, but cannot give one address to two containers.
"""

COMMANDS = {"Connect containers": ("kept",)}
