"""Writes the outcome of a deployment as one HTML page, with charts in SVG. It has no scripts, and loads nothing.

A chart is as wide as the screen. Its labels are placed by percent and keep their size. Only its lines are stretched.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from html import escape
from itertools import accumulate
from math import ceil

from sim.play import answer
from sim.play.deployment import CALM
from sim.play.outcome import Outcome, Phase, Reserve
from sim.play.times import time_text

HEIGHT = 200
WIDTHS = {"narrow": 240, "wide": 640}
"""The least width of a chart on a phone and on a larger screen. Each has the labels that fit."""
COLOURS = ("#0072b2", "#d55e00", "#009e73", "#cc79a7", "#b07d00", "#56b4e9", "#333333")
DASHES = ("none", "8 4", "2 3")
TICKS_MS = tuple(
    1_000 * seconds for seconds in (1, 5, 10, 30, 60, 120, 300, 600, 1_800, 3_600, 7_200, 14_400, 21_600, 43_200)
)
TICK_WIDTH = 60
LETTER_WIDTH = 8
ALARMS = ("NOT MET", "VIOLATION", "PARTIAL")
VALUE = re.compile(r"`?((?:[\w.]+ = )?&quot;.*?&quot;|[\w.]+ = \d+)`?")
"""Such as `founders = 1`, or a text in quotes."""

STYLE = """
body { font: 16px/1.5 system-ui, sans-serif; color: #1a1a1a; background: #fff; max-width: 900px; margin: 2em auto;
  padding: 0 1em; overflow-wrap: anywhere }
p { margin: .4em 0 }
code { display: inline-block; font-size: .9em }
figure { margin: 2em 1em 2em 4em }
figure svg { display: block; overflow: visible }
svg text { font-size: 13px; fill: #444 }
polyline { vector-effect: non-scaling-stroke }
table { border-collapse: collapse; width: 100%; margin-bottom: 1em }
th, td { padding: .3em .6em; border-bottom: 1px solid #ddd; text-align: left }
td:first-child { min-width: 5em }
tbody th { background: #eee; font-weight: normal }
tr > :nth-child(n+2) { text-align: right; font-variant-numeric: tabular-nums; overflow-wrap: normal }
.legend span { margin-right: 1.2em; display: inline-block }
.narrow { display: none }
@media (max-width: 770px) {
  .narrow { display: inline }
  .wide { display: none }
  h1 { font-size: 1.6em }
  table { font-size: 13px }
  th, td { padding: .3em }
}
"""


def page(outcome: Outcome, title: str) -> str:
    charts = _by_side(outcome) if outcome.reserves else _by_group(outcome)
    parts = [
        '<!doctype html><html lang="en"><meta charset="utf-8">',
        '<meta name="viewport" content="width=device-width, initial-scale=1">',
        f"<title>{escape(title)}</title><style>{STYLE}</style><main><h1>{escape(title)}</h1>",
        _with_code(answer.setting(outcome)),
        *(_tags("h2" if any(word in line for word in ALARMS) else "p", [line]) for line in answer.summary(outcome)),
        *_advice(outcome),
        *_events(outcome),
        *charts,
        *_starts(outcome),
        *(_tags("p", lines) for lines in answer.details(outcome)),
        "</main></html>\n",
    ]
    return "\n".join(parts)


def _advice(outcome: Outcome) -> Iterator[str]:
    if lines := answer.advice(outcome):
        yield "<h2>What is enough</h2>"
        yield _with_code(lines)


def _events(outcome: Outcome) -> Iterator[str]:
    if events := [f"{time_text(phase.from_ms)}: {phase.what}" for phase in _eventful(outcome)]:
        yield "<h2>The numbers above the charts</h2>"
        yield f"<ol>{_tags('li', events)}</ol>"


def _with_code(lines: Iterable[str]) -> str:
    """Paragraphs in which no line ends within a value."""
    return VALUE.sub(r"<code>\1</code>", _tags("p", lines))


def _starts(outcome: Outcome) -> Iterator[str]:
    """Each phase has a row above its sides, as a phone has no room for more columns."""
    _, _, _, *headings = answer.HEADINGS
    yield f"<h2>Starts</h2><table><thead><tr>{_tags('th', headings)}</tr></thead><tbody>"
    for begin, end, what, *cells in answer.rows(outcome):
        if what:
            yield f'<tr><th colspan="{len(cells)}">{begin} to {end}: {escape(what)}</th></tr>'
        yield f"<tr>{_tags('td', cells)}</tr>"
    yield "</tbody></table>"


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
        yield _tags("p", (" ".join(answer.explained(reserve)) for reserve in reserves))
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

    def y(value: int) -> float:
        return round(HEIGHT - HEIGHT * value / top, 1)

    yield f'<figure><svg width="100%" height="{HEIGHT}" role="img" aria-label="{escape(title)} over time">'
    for phase in _eventful(outcome):
        left = _percent(phase.from_ms, end_ms)
        width = round(_percent(phase.until_ms, end_ms) - left, 2)
        yield f'<rect x="{left}%" width="{width}%" height="{HEIGHT}" fill="#eee" stroke="#fff">'
        yield f"<title>{escape(phase.what)}</title></rect>"
    for value in range(0, top + 1, step):
        yield f'<line x2="100%" y1="{y(value)}" y2="{y(value)}" stroke="#ccc"/>'
        yield f'<text x="-8" y="{y(value) + 4}" text-anchor="end">{_short(value, top)}</text>'
    for screen, width in WIDTHS.items():
        yield f'<g class="{screen}">'
        yield from _phase_labels(_eventful(outcome), end_ms, width)
        yield from _time_labels(end_ms, width)
        yield "</g>"
    yield f'<svg viewBox="0 0 100 {HEIGHT}" preserveAspectRatio="none">'
    for number, (name, values) in enumerate(lines.items()):
        sampled = zip(outcome.samples, values, strict=True)
        points = " ".join(f"{_percent(sample.at_ms, end_ms)},{y(value)}" for sample, value in sampled)
        yield f'<polyline points="{points}" {_pen(number)}><title>{escape(name)}</title></polyline>'
    yield '</svg></svg></figure><p class="legend">'
    for number, name in enumerate(lines):
        yield f'<span><svg width="28" height="10"><path d="M0 5H28" {_pen(number)}/></svg> {escape(name)}</span>'
    yield "</p>"


def _phase_labels(phases: Sequence[Phase], end_ms: int, width: int) -> Iterator[str]:
    """Number the phases as in the list above the charts. Leave out a number that would cover the number before it."""
    taken_until = 0.0
    for number, phase in enumerate(phases, 1):
        left, right = (width * _percent(ms, end_ms) / 100 for ms in (phase.from_ms, phase.until_ms))
        if left < taken_until:
            continue
        label = f"{number}. {phase.what}"
        if left + len(label) * LETTER_WIDTH >= right:
            label = str(number)
        taken_until = left + (len(label) + 0.5) * LETTER_WIDTH
        yield f'<text x="{_percent(phase.from_ms, end_ms)}%" y="-7">{escape(label)}</text>'


def _time_labels(end_ms: int, width: int) -> Iterator[str]:
    tick_ms = next(tick_ms for tick_ms in TICKS_MS if width * tick_ms >= TICK_WIDTH * end_ms)
    for ms in range(0, end_ms + 1, tick_ms):
        yield f'<text x="{_percent(ms, end_ms)}%" y="{HEIGHT + 20}" text-anchor="middle">{time_text(ms)}</text>'


def _percent(ms: int, end_ms: int) -> float:
    return round(100 * min(ms, end_ms) / end_ms, 2)


def _short(value: int, top: int) -> str:
    """Write a value of an axis that ends at `top` in at most seven letters."""
    if top < 10**6 or not value:
        return f"{value:,}"
    if top < 10**10:
        return f"{value / 10**6:g}M"
    return f"{value:.1e}"


def _pen(number: int) -> str:
    colour, dashes = COLOURS[number % len(COLOURS)], DASHES[number % len(DASHES)]
    return f'fill="none" stroke="{colour}" stroke-width="2" stroke-dasharray="{dashes}"'
