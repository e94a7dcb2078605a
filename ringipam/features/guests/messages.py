"""How a host has another host delete its tracked connections with released addresses."""

from typing import Annotated

from ringipam.core.wire.fields import Body, Count, Wide, message

ADDRESSES_MAX = 5_000


@message(88)
class SweepWanted(Body):
    """The holders of these addresses have ended, and had connections with the receiver or its containers."""

    number: Count
    addresses: Annotated[tuple[Wide, ...], ADDRESSES_MAX]

    is_routine = True


@message(89)
class Swept(Body):
    number: Count
    """That of the question."""

    is_routine = True
