"""Tells the outcome of a deployment in plain words."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from ringipam.model.counts import count_text
from sim.play.outcome import DELAYED_MS, Healing, Outcome
from sim.play.roster import NAMED_MAX
from sim.play.site import AGREE_MS_MAX
from sim.play.times import time_text

HEADINGS = ("from", "to", "what happens", "side", "served", "delayed", "refused", "longest wait")
TEXT_COLUMNS = 4


def in_words(outcome: Outcome) -> str:
    paragraphs = (setting(outcome), summary(outcome), _aligned([HEADINGS, *rows(outcome)]), *details(outcome))
    return "\n\n".join("\n".join(lines) for lines in paragraphs)


def setting(outcome: Outcome) -> list[str]:
    hosts = count_text(outcome.hosts, "host")
    lines = [f"Played {time_text(outcome.played_ms)} of {hosts} in {outcome.iprange}, with seed {outcome.seed}."]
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
    for key, most in outcome.expect.items():
        verdict = f"NOT MET, as there were {getattr(outcome, key)}" if key in outcome.unmet else "met"
        lines.append(f"Expected {f'at most {most}' if most else 'no'} {key} starts: {verdict}.")
    return lines


def rows(outcome: Outcome) -> Iterator[tuple[str, ...]]:
    """A row under HEADINGS for each side of each phase."""
    for phase in outcome.phases:
        for side in phase.sides:
            when = time_text(phase.from_ms), time_text(phase.until_ms), phase.what
            counts = map(str, (side.served, side.delayed, side.refused))
            wait = time_text(side.longest_wait_ms) if side.served or side.delayed else "-"
            yield *(when if side is phase.sides[0] else ("", "", "")), side.name, *counts, wait


def details(outcome: Outcome) -> list[list[str]]:
    """The paragraphs below the table."""
    refusals = [
        f"{count_text(one.count, 'start')} refused, first on {one.host} at {time_text(one.at_ms)}: {one.message}"
        for one in outcome.refusals
    ]
    return [lines for lines in ([_dry(outcome), *refusals], list(map(_healing, outcome.healings))) if lines]


def _dry(outcome: Outcome) -> str:
    if not outcome.ran_dry_ms:
        return "No host ran dry."
    (first, first_ms), *others = outcome.ran_dry_ms.items()
    later = [f"{host} at {time_text(at_ms)}" for host, at_ms in others[:NAMED_MAX]]
    more = f" and {len(others) - NAMED_MAX} more" if others[NAMED_MAX:] else ""
    then = f" Then {', '.join(later)}{more}." if later else ""
    return f"{first} ran dry first, at {time_text(first_ms)}: it had no free address, and got none in time.{then}"


def _healing(healing: Healing) -> str:
    late = f"had not ended {time_text(AGREE_MS_MAX)} after the run"
    took = late if healing.took_ms is None else f"took {time_text(healing.took_ms)}"
    why = f" The last error was on {healing.waits_for}" if healing.waits_for else ""
    return f"Healing from the {healing.after} began at {time_text(healing.at_ms)} and {took}.{why}"


def _aligned(table: Sequence[Sequence[str]]) -> list[str]:
    widths = [max(map(len, column)) for column in zip(*table, strict=True)]
    return [
        "  ".join(f"{cell:{'<' if at < TEXT_COLUMNS else '>'}{widths[at]}}" for at, cell in enumerate(row))
        for row in table
    ]
