"""Writes the outcome of a deployment as one HTML page, with charts in SVG. It has no scripts, and loads nothing."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from html import escape
from itertools import accumulate
from math import ceil

from sim.play import answer
from sim.play.deployment import CALM
from sim.play.outcome import Outcome, Phase, Reserve
from sim.play.times import time_text

WIDTH, HEIGHT = 900, 260
LEFT, RIGHT = 70, 870
TOP, BOTTOM = 24, 230
COLOURS = ("#0072b2", "#d55e00", "#009e73", "#cc79a7", "#b07d00", "#56b4e9", "#333333")
DASHES = ("none", "8 4", "2 3")
TICKS_MS = tuple(1_000 * seconds for seconds in (1, 5, 10, 30, 60, 120, 300, 600, 1_800, 3_600, 7_200, 14_400))
LETTER_WIDTH = 7
ALARMS = ("NOT MET", "VIOLATION", "PARTIAL")

STYLE = """
body { font: 16px/1.5 system-ui, sans-serif; color: #1a1a1a; background: #fff; max-width: 900px; margin: 2em auto;
  padding: 0 1em; overflow-wrap: anywhere }
p { margin: .4em 0 }
svg text { font-size: 13px; fill: #444 }
table { border-collapse: collapse; width: 100%; margin-bottom: 1em; overflow-wrap: normal }
th, td { padding: .3em .6em; border-bottom: 1px solid #ddd; text-align: left }
tr > :nth-child(n+5) { text-align: right; font-variant-numeric: tabular-nums }
.legend span { margin-right: 1.2em; display: inline-block }
"""


def page(outcome: Outcome, title: str) -> str:
    events = [f"{time_text(phase.from_ms)}: {phase.what}" for phase in _eventful(outcome)]
    charts = _by_side(outcome) if outcome.reserves else _by_group(outcome)
    parts = [
        '<!doctype html><html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">',
        f"<title>{escape(title)}</title><style>{STYLE}</style><main><h1>{escape(title)}</h1>",
        _tags("p", answer.setting(outcome)),
        *(_tags("h2" if any(word in line for word in ALARMS) else "p", [line]) for line in answer.summary(outcome)),
        f"<ol>{_tags('li', events)}</ol>",
        *charts,
        f"<h2>Starts</h2><table><tr>{_tags('th', answer.HEADINGS)}</tr>",
        *(f"<tr>{_tags('td', row)}</tr>" for row in answer.rows(outcome)),
        "</table>",
        *(_tags("p", lines) for lines in answer.details(outcome)),
        "</main></html>\n",
    ]
    return "\n".join(parts)


def _by_group(outcome: Outcome) -> Iterator[str]:
    names = list(outcome.samples[0].free)
    free = {name: [sample.free[name] for sample in outcome.samples] for name in names}
    refused = {name: list(accumulate(sample.refused.get(name, 0) for sample in outcome.samples)) for name in names}
    for title, lines in ("Free addresses", free), ("Refused starts so far", refused):
        yield f"<h2>{title}</h2>"
        yield from _chart(outcome, title, lines)


def _by_side(outcome: Outcome) -> Iterator[str]:
    """Each side has a scale of its own, as a founder can own a hundred times as much as another side."""
    sides: dict[tuple[frozenset[str], str], list[Reserve]] = {}
    for reserve in outcome.reserves:
        sides.setdefault((frozenset(reserve.hosts), reserve.pool), []).append(reserve)
    for reserves in sides.values():
        first = reserves[0]
        title = f"Side {first.side}, pool {first.pool}" if first.pool else f"Side {first.side}"
        yield _tags("h2", [title])
        yield _tags("p", (" ".join(answer.explained(outcome, reserve)) for reserve in reserves))
        lines = {"free addresses": first.free}
        if first.refused[-1]:
            lines["refused starts so far"] = first.refused
        yield from _chart(outcome, title, lines)


def _eventful(outcome: Outcome) -> list[Phase]:
    return [phase for phase in outcome.phases if phase.what != CALM]


def _tags(tag: str, texts: Iterable[str]) -> str:
    return "".join(f"<{tag}>{escape(text)}</{tag}>" for text in texts)


def _chart(outcome: Outcome, title: str, lines: Mapping[str, Sequence[int]]) -> Iterator[str]:
    end_ms = max(1, outcome.samples[-1].at_ms)
    highest = max(max(values) for values in lines.values())
    step = next(step for power in range(40) for digit in (1, 2, 5) if 5 * (step := digit * 10**power) >= highest)
    top: int = max(1, ceil(highest / step)) * step

    def x(ms: int) -> float:
        return round(LEFT + (RIGHT - LEFT) * min(ms, end_ms) / end_ms, 1)

    def y(value: int) -> float:
        return round(BOTTOM - (BOTTOM - TOP) * value / top, 1)

    yield f'<svg viewBox="0 0 {WIDTH} {HEIGHT}" role="img" aria-label="{escape(title)} over time">'
    for number, phase in enumerate(_eventful(outcome), 1):
        left, width = x(phase.from_ms), round(x(phase.until_ms) - x(phase.from_ms), 1)
        yield f'<rect x="{left}" y="{TOP}" width="{width}" height="{BOTTOM - TOP}" fill="#eee" stroke="#fff">'
        yield f"<title>{escape(phase.what)}</title></rect>"
        label = f"{number}. {phase.what}"  # as in the list above the charts
        if len(label) * LETTER_WIDTH >= width:
            label = str(number)
        yield f'<text x="{left}" y="{TOP - 7}">{escape(label)}</text>'
    for value in range(0, top + 1, step):
        yield f'<path d="M{LEFT} {y(value)}H{RIGHT}" stroke="#ccc"/>'
        label = f"{value:,}" if top < 10**7 else f"{value:g}"
        yield f'<text x="{LEFT - 8}" y="{y(value) + 4}" text-anchor="end">{label}</text>'
    for ms in range(0, end_ms + 1, next(tick for tick in TICKS_MS if 8 * tick >= end_ms)):
        yield f'<text x="{x(ms)}" y="{BOTTOM + 20}" text-anchor="middle">{time_text(ms)}</text>'
    for number, (name, values) in enumerate(lines.items()):
        sampled = zip(outcome.samples, values, strict=True)
        points = " ".join(f"{x(sample.at_ms)},{y(value)}" for sample, value in sampled)
        yield f'<polyline points="{points}" {_pen(number)}><title>{escape(name)}</title></polyline>'
    yield '</svg><p class="legend">'
    for number, name in enumerate(lines):
        yield f'<span><svg width="28" height="10"><path d="M0 5H28" {_pen(number)}/></svg> {escape(name)}</span>'
    yield "</p>"


def _pen(number: int) -> str:
    colour, dashes = COLOURS[number % len(COLOURS)], DASHES[number % len(DASHES)]
    return f'fill="none" stroke="{colour}" stroke-width="2" stroke-dasharray="{dashes}"'
