"""Draws small SVG files that are readable in black and white: latency and rate by callers and by leases."""

from collections.abc import Iterable
from pathlib import Path
from typing import Any, NamedTuple

lazy import matplotlib
lazy from matplotlib.figure import Figure
lazy from matplotlib.ticker import FuncFormatter, LogLocator

from benchmarks.figures import Spread
from benchmarks.results import Point, Results
from benchmarks.scale import Scale
from benchmarks.setting import called

FLOOR = ("append + fdatasync", "sync")
SIZE = (6.4, 3.4)


class Line(NamedTuple):
    """A curve: its name, its style and its points."""

    name: str
    style: dict[str, Any]
    points: dict[float, Point]


def draw(results: Results, scale: Scale, directory: Path) -> None:
    """Draw the plots of all rows that were measured."""
    directory.mkdir(parents=True, exist_ok=True)
    drawn = {
        "bench-callers-p50": ("callers", "callers", "allocation, p50, ms", _by_callers(scale, "p50_ms"), "p50_ms"),
        "bench-callers-rate": ("callers", "callers", "allocations a second", _by_callers(scale, "per_second"), ""),
        "bench-leases": ("leases", "leases held", "allocation, p50, ms", _by_leases(scale), "p50_ms"),
        "bench-cni": ("cni", "leases held", "CNI ADD, exec to exit, p50, ms", _by_plugin(scale), ""),
    }
    for name, (row, across, up, lines, floor) in drawn.items():
        if row in results.rows:
            floor_at = results.spread(Point(row, *FLOOR, floor)) if floor else None
            _draw(results, across, up, lines, floor_at, directory / f"{name}.svg")


def _by_callers(scale: Scale, figure: str) -> list[Line]:
    styles = {
        "in process": {"color": "black", "marker": "o"},
        "HTTP": {"color": "black", "marker": "s", "linestyle": "--"},
        "etcd gRPC (Go)": {"color": "gray", "marker": "^"},
        "etcd JSON": {"color": "gray", "marker": "v", "linestyle": ":"},
    }
    return [
        Line(name, style, {many: Point("callers", called(name, many), "allocate", figure) for many in scale.callers})
        for name, style in styles.items()
    ]


def _by_leases(scale: Scale) -> list[Line]:
    styles = {
        "in process": {"color": "black", "marker": "o"},
        "HTTP": {"color": "black", "marker": "s", "linestyle": "--"},
        "weave stand-in": {"color": "gray", "marker": "x", "linestyle": ":"},
    }
    return [
        Line(name, style, {size: _held("leases", size, name, "allocate") for size in scale.sizes})
        for name, style in styles.items()
    ]


def _by_plugin(scale: Scale) -> list[Line]:
    styles = {
        "ringipam": {"color": "black", "marker": "o"},
        "host-local": {"color": "gray", "marker": "x", "linestyle": ":"},
    }
    sizes = sorted({scale.sizes[0], scale.held, scale.table_max})
    return [
        Line(name, style, {size: _held("cni", size, name, "ADD") for size in sizes}) for name, style in styles.items()
    ]


def _held(row: str, leases: int, name: str, verb: str) -> Point:
    return Point(row, called(f"{leases:,} leases, {name}", 1), verb, "p50_ms")


def _label(line: Line, results: Results) -> str:
    """Return the name of a line, with the version of etcd."""
    version = results.machine.get("etcd")
    return line.name.replace("etcd", f"etcd {version}") if version else line.name


def _draw(results: Results, across: str, up: str, lines: Iterable[Line], floor: Spread | None, path: Path) -> None:
    matplotlib.use("svg")
    matplotlib.rcParams.update({"svg.hashsalt": "ringipam", "svg.fonttype": "none", "font.size": 9, "axes.grid": True})
    matplotlib.rcParams.update({"grid.color": "0.85", "axes.axisbelow": True, "font.family": "sans-serif"})
    lines = [line for line in lines if any(map(results.values, line.points.values()))]
    if not lines:
        return
    ticks = sorted({at for line in lines for at in line.points})  # the ticks are evenly spaced
    figure = Figure(figsize=SIZE, layout="constrained")
    axes = figure.subplots()
    for line in lines:
        found = [(at, spread) for at, point in line.points.items() if (spread := results.spread(point)) is not None]
        medians = [spread.median for _, spread in found]
        below = [spread.median - spread.low for _, spread in found]
        above = [spread.high - spread.median for _, spread in found]
        style = {"linewidth": 1.0, "markersize": 4, "capsize": 2, **line.style}
        label = _label(line, results)
        axes.errorbar([ticks.index(at) for at, _ in found], medians, yerr=[below, above], label=label, **style)
    if floor is not None:
        axes.axhline(floor.median, color="black", linewidth=0.8, linestyle="-.", label=FLOOR[0])
    axes.set_xticks(range(len(ticks)), [f"{tick:,.0f}" for tick in ticks])
    axes.set_yscale("log")
    axes.yaxis.set_major_locator(LogLocator(subs=(1.0, 2.0, 5.0)))
    axes.yaxis.set_major_formatter(FuncFormatter(lambda value, _: f"{value:,g}"))
    axes.minorticks_off()
    axes.set_xlabel(across)
    axes.set_ylabel(up)
    axes.legend(frameon=False, fontsize=8)
    figure.savefig(path, metadata={"Date": None})
