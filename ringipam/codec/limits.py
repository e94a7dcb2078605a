"""Re-exports limits of ringipam.core.wire.limits."""

from ringipam.core.wire.limits import NEXT_HOPS_MAX as NEXT_HOPS_MAX
from ringipam.core.wire.limits import REPLACED_MAX as REPLACED_MAX
from ringipam.core.wire.limits import STRAYS_MAX as STRAYS_MAX
