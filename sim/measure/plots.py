"""The plots of a report, as small SVG files that are also readable in black and white."""

from collections.abc import Callable, Sequence
from math import ceil, floor, log10
from pathlib import Path
from typing import Any

lazy import matplotlib
lazy from matplotlib.figure import Figure
lazy from matplotlib.ticker import FuncFormatter, LogLocator, NullFormatter, NullLocator

from ringipam.errors import RequestError
from sim.measure.predict import Prediction

STYLES = (("o", "-", "black"), ("s", "--", "black"), ("^", ":", "black"), ("D", "-.", "dimgray"))
"""Marker, line style and colour of each curve."""

Curve = tuple[str, Sequence[float | None]]


def draw(found: Sequence[Prediction], folder: Path) -> list[Path]:
    """Write the plots of these predictions. Raises RequestError without matplotlib."""
    try:
        matplotlib.use("svg")
    except ImportError:
        raise RequestError("the plots need matplotlib: pip install 'ringipam[report]'") from None
    # Equal figures must give equal files, so there are no dates or random ids.
    matplotlib.rcParams.update({"svg.hashsalt": "ringipam", "svg.fonttype": "none", "font.size": 9, "axes.grid": True})
    matplotlib.rcParams.update({"grid.color": "0.85", "axes.axisbelow": True, "font.family": "sans-serif"})
    folder.mkdir(parents=True, exist_ok=True)
    hosts = [prediction.hosts for prediction in found]
    return [
        _plot(folder / "report-answers.svg", hosts, "ms to an answer", _answers(found)),
        _plot(folder / "report-bytes.svg", hosts, "bytes a second that a host sends", _bytes(found)),
        _plot(folder / "report-change.svg", hosts, "bytes for one change", _change(found)),
        _plot(folder / "report-convergence.svg", hosts, "ms until all rings are equal", _convergence(found)),
        _plot(folder / "report-ring.svg", hosts, "tokens in the ring", _ring(found)),
    ]


def _answers(found: Sequence[Prediction]) -> list[Curve]:
    return [
        ("p50 of all", [prediction.answer_ms.get("p50") for prediction in found]),
        ("p99 of all", [prediction.answer_ms.get("p99") for prediction in found]),
        ("p50 of those that waited for the network", [prediction.waited_ms.get("p50") for prediction in found]),
        ("p99 of those that waited for the network", [prediction.waited_ms.get("p99") for prediction in found]),
    ]


def _bytes(found: Sequence[Prediction]) -> list[Curve]:
    return [
        ("during work", [prediction.work_bytes_s for prediction in found]),
        ("at rest", [prediction.rest_bytes_s for prediction in found]),
    ]


def _change(found: Sequence[Prediction]) -> list[Curve]:
    return [
        ("all hosts together", [prediction.bytes_a_change or None for prediction in found]),
        ("a host", [prediction.bytes_a_change_and_host or None for prediction in found]),
    ]


def _convergence(found: Sequence[Prediction]) -> list[Curve]:
    changes_ms = [prediction.change_ms for prediction in found]
    return [
        ("one change, median", [times[len(times) // 2] if times else None for times in changes_ms]),
        ("one change, slowest", [times[-1] if times else None for times in changes_ms]),
        ("after a split of 20 s has healed", [prediction.heal_ms for prediction in found]),
    ]


def _ring(found: Sequence[Prediction]) -> list[Curve]:
    return [
        ("most during work", [prediction.tokens_most for prediction in found]),
        ("after it", [prediction.tokens_after for prediction in found]),
        ("one for each host", [prediction.hosts for prediction in found]),
    ]


def _plot(path: Path, hosts: Sequence[int], label: str, curves: Sequence[Curve]) -> Path:
    figure = Figure(figsize=(5.6, 3.2), layout="constrained")
    axes: Any = figure.add_subplot()
    for (name, heights), (marker, line, colour) in zip(curves, STYLES, strict=False):
        points = [(x, y) for x, y in zip(hosts, heights, strict=True) if y is not None]
        if points:
            xs, ys = zip(*points, strict=True)
            axes.plot(xs, ys, marker=marker, linestyle=line, color=colour, markersize=4, linewidth=1.2, label=name)
    axes.set_xscale("log")
    axes.set_yscale("log")
    values = [value for _, curve in curves for value in curve if value]
    if values:  # whole decades, so that a difference of one looks as small as it is
        axes.set_ylim(10 ** floor(log10(min(values))), 10 ** ceil(log10(max(values)) + 0.01))
    axes.set_xticks(hosts)
    plain: Callable[[float, int], str] = lambda value, _: f"{value:,.10g}"  # noqa: E731  a formatter is a function
    axes.xaxis.set_major_formatter(FuncFormatter(plain))
    axes.xaxis.set_minor_locator(NullLocator())
    axes.yaxis.set_major_locator(LogLocator(subs=(1, 2, 5)))
    axes.yaxis.set_major_formatter(FuncFormatter(plain))
    axes.yaxis.set_minor_formatter(NullFormatter())
    axes.set_xlabel("hosts")
    axes.set_ylabel(label)
    if axes.lines:
        axes.legend(frameon=False, fontsize=8)
    figure.savefig(path, metadata={"Date": None})
    return path
