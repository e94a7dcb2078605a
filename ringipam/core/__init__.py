"""The protocol: a plain state machine, `Peer.step(event, now) -> effects`. No I/O, no clock, no randomness.

Each room answers one question. Its `__init__.py` names the principle that it serves.

    ownership/   Which addresses does this host possess, and how do ranges pass to another host?
    holders/     Who may begin to use an address, and when is the address free again?
    leases/      How are allocate, release, list and explain answered?
    plan/        Which pool does a request draw from, and may a new plan be applied?
    lasting/     How do the leases of users, machines, devices and groups outlive every host?
    conflicts/   What happens when two holders may have one address?
    unleased/    Which addresses does something use without a lease?
    identity/    Is this host's data current, and how does the host become a new peer?
    recovery/    How does a host get its leases back after it has lost its disk?
    rounds/      How do all members agree to remove a host, add a range, or let a host leave?
    members/     Who is in the ring, and how does news reach every member?
    documents/   What do all hosts share, and when is a deletion forgotten?
    links/       How do hosts reach each other?
    gossip/      Which members seem alive, and which news does a neighbour lack?
    ring/        Who owns an address, and which free address comes next?
    wire/        What do hosts send to each other?

The files beside the rooms are the frame. peer.py passes each event (events.py) to the parts (part.py), which share one
state (state.py) and collect their effects (effects.py). durable.py and keys.py say what is stored. outbox.py holds back
messages and answers until the changes before them are on disk. wiring.py assigns the callbacks between the parts.
Begin with peer.py.
"""
