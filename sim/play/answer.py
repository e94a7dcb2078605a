"""Tells the outcome of a deployment in plain words."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from ringipam.core.ownership.fairshare import SHARE_MAX
from ringipam.model.counts import count_text
from sim.play.outcome import DELAYED_MS, Alternative, Healing, Outcome, Refusal, Reserve
from sim.play.roster import NAMED_MAX
from sim.play.site import AGREE_MS_MAX
from sim.play.times import HOUR_MS, time_text

HEADINGS = ("from", "to", "what happens", "side", "served", "delayed", "refused", "longest wait")
TEXT_COLUMNS = 4
CHANGES = {"iprange": "A larger range", "founders": "Forming the ring together"}
DIP = 0.75
"""A side that had less than this part of what was left came closer to running dry than its end shows."""
DAY_MS = 24 * HOUR_MS


def in_words(outcome: Outcome) -> str:
    table = _aligned([HEADINGS, *rows(outcome)])
    sides = [explained(outcome, reserve) for reserve in outcome.reserves]
    paragraphs = (setting(outcome), summary(outcome), table, *sides, *details(outcome))
    return "\n\n".join("\n".join(lines) for lines in paragraphs)


def setting(outcome: Outcome) -> list[str]:
    hosts = count_text(outcome.hosts, "host")
    ranges = " and ".join(outcome.ranges)
    lines = [f"Played {time_text(outcome.played_ms)} of {hosts} in {ranges}, with seed {outcome.seed}."]
    if outcome.equal_shares:
        lines.append(
            "All hosts formed the ring together, so they began with equal shares. Hosts that join own less, and run"
            " dry sooner: `founders = 1` plays that."
        )
    elif joined := outcome.hosts - outcome.founders:
        lines.append(f"{count_text(outcome.founders, 'host')} formed the ring, and {joined} joined it before the run.")
    return lines


def summary(outcome: Outcome) -> list[str]:
    starts = count_text(outcome.served + outcome.delayed + outcome.refused, "start")
    lines = [
        f"VIOLATION: an address was held twice, which ended the run: {outcome.violation}."
        if outcome.violation
        else "No address was held twice.",
        f"{starts}: {outcome.served} served at once, {outcome.delayed} delayed by more than {time_text(DELAYED_MS)},"
        f" {outcome.refused} refused.",
        f"At most {count_text(outcome.most_containers, 'container')} ran at the same time.",
    ]
    if outcome.partial:
        lines.insert(0, f"PARTIAL ANSWER: interrupted after {time_text(outcome.played_ms)} of simulated time.")
    met = "met so far" if outcome.partial else "met"
    for key, most in outcome.expect.items():
        verdict = f"NOT MET, as there were {getattr(outcome, key)}" if key in outcome.unmet else met
        limit = f"at most {most}" if most else "no"
        lines.append(f"Expected {limit} {key} starts: {verdict}.")
    return lines


def rows(outcome: Outcome) -> Iterator[tuple[str, ...]]:
    """A row under HEADINGS for each side of each phase."""
    for phase in outcome.phases:
        when = time_text(phase.from_ms), time_text(phase.until_ms), phase.what
        for side in phase.sides:
            counts = map(str, (side.served, side.delayed, side.refused))
            wait = time_text(side.longest_wait_ms) if side.served or side.delayed else "-"
            yield *when, side.name, *counts, wait
            when = "", "", ""  # only the first row of a phase has its times


def explained(outcome: Outcome, reserve: Reserve) -> list[str]:
    """How long the addresses of a side lasted, and what would give it more."""
    free = f"{reserve.free_at_start} free {'address' if reserve.free_at_start == 1 else 'addresses'}"
    where = f" in the pool {reserve.pool}" if reserve.pool else ""
    when = f"from {time_text(reserve.from_ms)} to {time_text(reserve.until_ms)}"
    lines = [f"The side {reserve.side} was cut off {when}, and began with {free}{where}."]
    if reserve.lasted_ms is not None:
        lines.append(f"It ran dry after {time_text(reserve.lasted_ms)}, and lacked {reserve.lacked}.")
        return lines + _advice(outcome, reserve)
    return [*lines, _forecast(reserve)]


def _forecast(reserve: Reserve) -> str:
    left = "1 was left" if reserve.free_at_end == 1 else f"{reserve.free_at_end} were left"
    if reserve.fewest_free < DIP * reserve.free_at_end:
        left += f", but only {reserve.fewest_free} at the worst moment"
    if reserve.has_lost_hosts:
        return f"{left}. Some of its hosts were down or gone by then, so there is no forecast."
    if reserve.would_last_ms is None:
        return f"{left}. It ran no more containers at the end than at the beginning."
    return f"{left}. At its average rate, it would run dry {_roughly(reserve.would_last_ms)} after the split began."


def _roughly(ms: int) -> str:
    if ms > 365 * DAY_MS:
        return "more than a year"
    if ms > 3 * DAY_MS:
        return f"about {round(ms / DAY_MS)} days"
    if ms > HOUR_MS:
        ms = round(ms / 60_000) * 60_000
    return f"about {time_text(ms)}"


def _advice(outcome: Outcome, reserve: Reserve) -> list[str]:
    tried = {alternative.change: alternative for alternative in reserve.alternatives}
    lines = [_tried(reserve, alternative) for alternative in tried.values()]
    lines += [f"{CHANGES[change]} was not tried: {why}." for change, why in outcome.untried.items()]
    is_open = outcome.partial or outcome.violation or outcome.untried
    if is_open or any(alternative.helps for alternative in tried.values()):
        return lines
    if "iprange" not in tried:
        lines.append("No larger range is possible here.")
    if "founders" not in tried:
        lines.append("All hosts that the run begins with are founders already.")
    return ["Neither a larger range nor all hosts as founders helps this side.", *lines]


def _tried(reserve: Reserve, alternative: Alternative) -> str:
    is_range = alternative.change == "iprange"
    setting = f"a /{alternative.iprange.partition('/')[2]}" if is_range else "all hosts as founders"
    result = f"with {setting}, this side begins with {alternative.free_at_start}"
    change = CHANGES[alternative.change]
    if alternative.helps:
        missing = reserve.free_at_start + reserve.lacked - alternative.free_at_start
        verdict = f"still {missing} too few" if missing > 0 else "enough"
        return f"{change} helps: {result}, which is {verdict}."
    why = ""
    if is_range and reserve.pool:
        why = " A pool keeps its size in a larger range: try a larger pool in the plan."
    elif is_range and reserve.free_at_start + reserve.running_at_start >= SHARE_MAX // 2:
        why = f" The share of a host that joins has at most {SHARE_MAX} addresses."
    return f"{change} does not help: {result}.{why}"


def details(outcome: Outcome) -> list[list[str]]:
    """The paragraphs below the table."""
    refusals = [_refusal(refusal) for refusal in outcome.refusals]
    healings = [_healing(outcome, healing) for healing in outcome.healings]
    return [lines for lines in ([_dry(outcome), *refusals], healings) if lines]


def _refusal(refusal: Refusal) -> str:
    starts = count_text(refusal.count, "start")
    return f"{starts} refused, first on {refusal.host} at {time_text(refusal.at_ms)}: {refusal.message}"


def _dry(outcome: Outcome) -> str:
    if not outcome.ran_dry_ms:
        return "No host ran dry."
    (first, first_ms), *others = outcome.ran_dry_ms.items()
    later = [f"{host} at {time_text(at_ms)}" for host, at_ms in others[:NAMED_MAX]]
    more = f" and {len(others) - NAMED_MAX} more" if len(others) > NAMED_MAX else ""
    then = f" Then {', '.join(later)}{more}." if later else ""
    return f"{first} ran dry first, at {time_text(first_ms)}: it had no free address, and got none in time.{then}"


def _healing(outcome: Outcome, healing: Healing) -> str:
    late = "had not ended" if outcome.partial else f"had not ended {time_text(AGREE_MS_MAX)} after the run"
    took = late if healing.took_ms is None else f"took {time_text(healing.took_ms)}"
    why = f" The last error was on {healing.waits_for}" if healing.waits_for else ""
    return f"Healing from the {healing.after} began at {time_text(healing.at_ms)} and {took}.{why}"


def _aligned(table: Sequence[Sequence[str]]) -> list[str]:
    widths = [max(map(len, column)) for column in zip(*table, strict=True)]
    return [
        "  ".join(f"{cell:{'<' if at < TEXT_COLUMNS else '>'}{widths[at]}}" for at, cell in enumerate(row))
        for row in table
    ]
