"""What the clients of a `Cluster` talk to, in place of a real host.

`daemon` carries out their methods. `links` stands in for the kernel of one machine, and `guests` looks after the links
of all machines. `turns` lets time pass for asynchronous calls.
"""
