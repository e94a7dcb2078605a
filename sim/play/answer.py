"""Tells the outcome of a deployment in plain words."""

from collections.abc import Iterator, Sequence

from ringipam.core.ownership.fairshare import SHARE_MAX
from ringipam.model.counts import count_text
from sim.play.edits import edits_text
from sim.play.outcome import DELAYED_MS, INTERRUPTED, Advice, Healing, Outcome, Refusal, Reserve, Trial
from sim.play.roster import NAMED_MAX
from sim.play.site import AGREE_MS_MAX
from sim.play.times import HOUR_MS, time_text

HEADINGS = ("from", "to", "what happens", "side", "served", "delayed", "refused", "longest wait")
TEXT_COLUMNS = 4
CHANGES = {"iprange": "A larger range", "pool": "A larger pool", "founders": "Forming the ring together"}
HALF_SIZE = {"too small": " Half the size was not enough.", "unknown": " A smaller size may be enough too.", None: ""}
DIP = 0.75
"""A side that had less than this part of what was left came closer to running dry than its end shows."""
DAY_MS = 24 * HOUR_MS


def in_words(outcome: Outcome) -> str:
    table = _aligned([HEADINGS, *rows(outcome)])
    sides = [explained(reserve) for reserve in outcome.reserves]
    paragraphs = (setting(outcome), summary(outcome), table, *sides, *details(outcome), advice(outcome))
    return "\n\n".join("\n".join(lines) for lines in paragraphs if lines)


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


def explained(reserve: Reserve) -> list[str]:
    """How long the addresses of a side lasted, or would last."""
    free = f"{reserve.free_at_start} free {'address' if reserve.free_at_start == 1 else 'addresses'}"
    where = f" in the pool {reserve.pool}" if reserve.pool else ""
    when = f"from {time_text(reserve.from_ms)} to {time_text(reserve.until_ms)}"
    lines = [f"The side {reserve.side} was cut off {when}, and began with {free}{where}."]
    if reserve.lasted_ms is not None:
        lines.append(f"It ran dry after {time_text(reserve.lasted_ms)}, and lacked {reserve.lacked}.")
        if reserve.pool and _owned_nothing(reserve):
            lines.append("It owned no part of the pool yet, as a host asks for a part with its first address there.")
        return lines
    if reserve.has_no_ring:
        return [*lines, "None of its hosts reached the ring, so no range or pool of any size would help."]
    lines.append(_forecast(reserve))
    if reserve.has_later_host_events:
        lines.append("That leaves out the hosts that join, go down or depart later.")
    return lines


def _owned_nothing(reserve: Reserve) -> bool:
    return not reserve.free_at_start and not reserve.running_at_start


def _forecast(reserve: Reserve) -> str:
    left = "1 was left" if reserve.free_at_end == 1 else f"{reserve.free_at_end} were left"
    if reserve.fewest_free < DIP * reserve.free_at_end:
        left += f", but only {reserve.fewest_free} at the worst moment"
    if reserve.has_lost_hosts:
        return f"{left}. Some of its hosts were down or gone by then, so there is no forecast."
    going_on = f"{left}. If the split went on,"
    if reserve.would_last_ms is not None:
        verdict = f"it would run dry {_roughly(reserve.would_last_ms)} after the split began"
    elif reserve.forecast == "close":
        verdict = "it might run dry for moments, as starts come unevenly"
    else:
        verdict = "it would never run dry"
    if reserve.would_peak_at is None:
        return f"{going_on} {verdict}."
    if not reserve.would_peak_at:
        return f"{going_on} {verdict}, as it runs no containers."
    peak = count_text(reserve.would_peak_at, "container")
    return f"{going_on} {verdict}: its use peaks at about {peak}, and it has {_addresses(reserve.addresses_at_end)}."


def _addresses(count: int | None) -> str:
    return "1 address" if count == 1 else f"{count} addresses"


def _roughly(ms: int) -> str:
    if ms > 365 * DAY_MS:
        return "more than a year"
    if ms > 3 * DAY_MS:
        return f"about {round(ms / DAY_MS)} days"
    if ms > HOUR_MS:
        ms = round(ms / 60_000) * 60_000
    return f"about {time_text(ms)}"


def advice(outcome: Outcome) -> list[str]:
    """What the trials have shown. Empty if there was no reason for a trial."""
    if outcome.partial or (outcome.violation and not outcome.trials):
        return []
    if not outcome.refused_for_lack:
        has_run_dry = any(reserve.lacked for reserve in outcome.reserves)
        return ["No start was refused for lack of an address."] if has_run_dry else []
    lines = [f"{_refused(sum(outcome.refused_for_lack.values()))} for lack of an address."]
    lines += map(_tried, outcome.trials)
    for change, why in outcome.untried.items():
        was_tried = outcome.trials and why == INTERRUPTED and change != "founders"
        lines.append(f"{CHANGES[change]} was not tried{' further' if was_tried else ''}: {why}.")
    if outcome.advice is not None:
        return [*lines, f"Advice: set {edits_text(outcome.advice.edits)}.{_half_size(outcome.advice)}"]
    if outcome.violation or INTERRUPTED in outcome.untried.values():
        return lines
    verdict = "Nothing that was played is enough." if outcome.trials else "No change could be played."
    dry = [reserve for reserve in outcome.reserves if reserve.lacked]
    if any(map(_owned_nothing, dry)):
        lines.append(f"{verdict} A side owned no addresses: start a container on its hosts before the split.")
    else:
        lines.append(f"{verdict} Start fewer containers, or keep the hosts in reach of each other.")
    if any(alternative.free_at_start == SHARE_MAX for reserve in dry for alternative in reserve.alternatives):
        lines.append(f"The share of a host that joins has at most {SHARE_MAX} addresses.")
    return lines


def _half_size(advice: Advice) -> str:
    if advice.half_size == "unknown" and advice.smallest:
        names = " or ".join(pool or "the range" for pool in advice.smallest)
        return f" Half the size of {names} was not enough. The other sizes may be larger than needed."
    return HALF_SIZE[advice.half_size]


def _tried(trial: Trial) -> str:
    verdict = f"not enough, {trial.refused_for_lack} refused" if trial.refused_for_lack else "enough with this seed"
    return f"Played again with {edits_text(trial.edits)}: {verdict}."


def _refused(starts: int) -> str:
    return "1 start was refused" if starts == 1 else f"{starts} starts were refused"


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
