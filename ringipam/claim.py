"""Re-exports ringipam.core.wire.claims."""

from ringipam.core.wire.claims import NOBODY as NOBODY
from ringipam.core.wire.claims import Claim as Claim
from ringipam.core.wire.claims import Segment as Segment
