"""Tells a user who gets no address of the leases that this host still has from before its reboot. It ends none."""

from collections.abc import Sequence
from itertools import islice

from ringipam.core.state import State
from ringipam.model.address import Range
from ringipam.model.attachment import ASKED_FOR, BOOT, REAP_INTERVAL_S
from ringipam.model.counts import count_text
from ringipam.model.lease import CONTAINER, is_gateway_id
from ringipam.model.times import age_text

COUNTED_MAX = 5_000
"""Only the oldest leases are looked at, so that a refusal stays cheap on a host with many leases."""


def of_earlier_boot(state: State, wanted: Sequence[Range]) -> str:
    """Say how many addresses in `wanted` are leased to containers of an earlier boot, and when that ends; or ""."""
    settings, leases = state.settings, state.leases
    if not settings.boot_id:
        return ""
    has_rebooted = state.table.last_boot not in ("", settings.boot_id)
    by_cni = others = 0
    for lease in islice(leases, COUNTED_MAX):
        if (boot := lease.labels.get(BOOT)) is not None:
            is_old = boot != settings.boot_id and ASKED_FOR not in lease.labels
            if is_old and any(lease.at in span for span in wanted):
                by_cni += 1
        elif has_rebooted and lease.class_ == CONTAINER and not is_gateway_id(lease.id):
            is_old = lease.since.timestamp() < settings.started_ms // 1000 and lease.lease not in leases.asked
            if is_old and any(lease.at in span for span in wanted):
                others += 1

    def held(count: int) -> str:
        least = "at least " if len(leases) > COUNTED_MAX else ""
        return f"from before this host's reboot hold {least}{count_text(count, 'address')}"

    found = [f"CNI leases {held(by_cni)}, and {_end_by_cni(state)}"] if by_cni else []
    if others:
        end = "until their runtime or `ringipam release ID` ends them"
        found.append(f"{'other ' if by_cni else ''}leases {held(others)} {end}")
    return "; ".join(found)


def _end_by_cni(state: State) -> str:
    """What runtimes/cni/reaper.py does with them. Its first check after `--reap-after` can be one interval later."""
    left_s = (state.settings.started_ms + state.settings.reap_after_ms - state.effects.now) / 1000 + REAP_INTERVAL_S
    if left_s > 0:
        return f"end within about {age_text(max(1, left_s))} (--reap-after)"
    return "stay while something may use these: see the daemon's log"
