"""Measures the page in Chromium: its first view, what it costs a daemon, and how soon it shows a cut link.

    python -m benchmarks.features.page [--repetitions 5] [--seconds 30] [--hosts 100] [--leases 100000] [--json]

Needs root and chromium. Three real daemons have 10,000 leases. A large cluster is simulated, and the browser gets its
answers; `--hosts 0` leaves that out. $RINGIPAM_SCREENSHOTS names a directory for its picture.
"""

import argparse
import json
import os
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from functools import cache
from itertools import pairwise, product
from pathlib import Path
from random import Random
from statistics import median
from typing import Any
from urllib.parse import parse_qs, urlsplit

from playwright.sync_api import Browser, Page, Route

from benchmarks.results import machine

sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "hosts"))
sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "features" / "page"))

from browsing import CHROMIUM, DESKTOP, URL, open_browser, open_site, photograph, send, sign_in

from ringipam.api.cluster import ShowPlan
from ringipam.api.leases import Allocate, Leased
from ringipam.api.request import Verb
from ringipam.api.views import ShowConflicts, ShowStatus, ShowUsage
from ringipam.features.page.requests import ShowHosts, ShowMap
from ringipam.model.address import parse_cidr
from sim.assembly import World

FIRST_VIEW_BAR_MS = 300.0
FIRST_VIEW_BAR_KB = 200.0
CORE_BAR = 1.0
CUT_BAR_S = 3.0
SIMULATED_RANGE = "10.32.0.0/14"
VIEWS: dict[str, Verb] = {
    "/v1/hosts": ShowHosts(),
    "/v1/status": ShowStatus(),
    "/v1/usage": ShowUsage(),
    "/v1/conflicts": ShowConflicts(),
    "/v1/plan": ShowPlan(),
}
NOTE_FIRST_VIEW = """new MutationObserver((_, observer) => {
  const answers = [...document.querySelectorAll(".answer .big")];
  if (!document.querySelector("#squares button") || answers.some((one) => one.textContent === "…")) return;
  observer.disconnect();
  setTimeout(() => (document.body.dataset.shownMs = performance.now()));
}).observe(document, { childList: true, characterData: true, subtree: true })"""
"""The first view is complete when the frame with the map and the three answers has been drawn."""
AWAIT_CUT = """(text) => new Promise((done, fail) => {
  const looking = setInterval(() => {
    if (document.querySelector("#answer-cut .big")?.textContent === text) done(clearInterval(looking));
  }, 10);
  setTimeout(() => fail(new Error(`the page does not show ${text}`)), 60_000);
})"""
BYTES = """performance.getEntries().reduce((sum, entry) => sum + (entry.decodedBodySize ?? -300) + 300, 0)"""
"""Browsers count 300 bytes for the headers of an answer."""

Figure = tuple[str, float, float | None]
"""A name, a value, and the target if there is one."""


def open_page(browser: Browser) -> Page:
    page = browser.new_page(viewport={"width": DESKTOP["width"], "height": DESKTOP["height"]})
    page.add_init_script(NOTE_FIRST_VIEW)
    page.goto(URL)
    sign_in(page)
    page.locator("#squares button").first.wait_for()
    return page


def first_view(page: Page, repetitions: int, name: str) -> Iterator[Figure]:
    """The files of the page are never cached."""
    times = []
    for _ in range(repetitions):
        page.goto("about:blank")
        page.goto(URL)
        times.append(float(page.locator("body[data-shown-ms]").get_attribute("data-shown-ms") or "nan"))
    yield f"{name}: first view, ms (median)", median(times), FIRST_VIEW_BAR_MS
    yield f"{name}: first view, kB", page.evaluate(BYTES) / 1000, FIRST_VIEW_BAR_KB


def use_of_a_core(site: Any, page: Page, seconds: int, *, changing: bool) -> list[float]:
    """Return how much of a core each daemon uses, in percent."""

    def used_ns() -> list[int]:
        threads = (Path(f"/proc/{host.daemon.pid}/task").glob("*/schedstat") for host in site.hosts)
        return [sum(int(path.read_text().split()[0]) for path in paths) for paths in threads]

    before, began_ns = used_ns(), time.monotonic_ns()
    for _ in range(seconds):
        if changing:
            send(site.hosts[2], "POST", "/v1/leases", id=f"c{time.monotonic_ns()}", pool="batch")
        page.wait_for_timeout(1000)
    took_ns = time.monotonic_ns() - began_ns
    return [100 * (after - first) / took_ns for first, after in zip(before, used_ns(), strict=True)]


def cost(site: Any, page: Page, seconds: int) -> Iterator[Figure]:
    for changing, name in (False, "at rest"), (True, "a new lease every second"):
        page.goto("about:blank")
        closed = use_of_a_core(site, page, seconds, changing=changing)
        page.goto(URL)
        page.wait_for_timeout(2000)
        opened = use_of_a_core(site, page, seconds, changing=changing)
        yield f"{name}: the daemon without a page, % of a core", closed[0], None
        yield f"{name}: an open page adds, % of a core", opened[0] - closed[0], CORE_BAR
        yield f"{name}: and on another host, % of a core", opened[1] - closed[1], CORE_BAR


def cuts(site: Any, page: Page, repetitions: int) -> Iterator[Figure]:
    times = []
    for number in range(repetitions):
        page.evaluate(AWAIT_CUT, "None")
        page.wait_for_timeout(3000 + 1000 * number / repetitions)  # at all moments between two polls
        began_s = time.monotonic()
        site.hosts[2].part()
        page.evaluate(AWAIT_CUT, "h3")
        times.append(time.monotonic() - began_s)
        site.hosts[2].mend()
    yield "a cut link shows, s (median)", median(times), CUT_BAR_S
    yield "a cut link shows, s (most)", max(times), CUT_BAR_S


def simulate(hosts: int, leases: int) -> World:
    """A cluster that has grown from three hosts. They are unequally full."""
    names = [f"node{number}" for number in range(1, hosts + 1)]
    world = World(
        hosts=names,
        address_range=SIMULATED_RANGE,
        init=lambda name: "consensus=3" if name in names[:3] else "observer",
        dial=lambda name: [other for other in names[:3] if other != name],
        checked=False,
    )
    chance = Random(1)
    wanted = [*names, *chance.choices(names, [0.1 + chance.random() for _ in names], k=leases - hosts)]
    for start, end in pairwise([0, 1, *range(hosts, leases, 5_000), leases]):
        requests = [world.ask(wanted[at], Allocate(f"c{at}", None, 30_000)) for at in range(start, end)]
        world.run_until(lambda: not world.open_requests, 31_000, 100)
        if refused := [request.answer for request in requests if not isinstance(request.answer, Leased)]:
            raise SystemExit(f"a simulated host has made no lease: {refused[0]}")
    world.run_for(12_000)
    return world


def large(page: Page, hosts: int, leases: int, repetitions: int) -> Iterator[Figure]:
    world = simulate(hosts, leases)

    @cache
    def answer(url: str) -> str:
        place = urlsplit(url)
        verb = VIEWS.get(place.path) or ShowMap(parse_cidr(parse_qs(place.query)["cidr"][0]))
        request = world.ask("node1", verb)
        world.run_until(lambda: not request.open, 5_000)
        return json.dumps(request.answer, separators=(",", ":"))

    def serve(route: Route) -> None:
        route.fulfill(body=answer(route.request.url), content_type="application/json")

    page.route(lambda url: urlsplit(url).path in (*VIEWS, "/v1/map"), serve)
    page.reload()
    page.locator("#details", has_text=f"{leases:,} of").wait_for()
    yield from first_view(page, repetitions, f"{hosts} simulated hosts, {leases:,} leases")
    if os.environ.get("RINGIPAM_SCREENSHOTS"):
        names = list(world.hosts)
        rack = names[hosts // 2 :][: hosts // 8]
        outside = [name for name in names if name not in rack]
        for in_rack, elsewhere in product(rack, outside):
            world.cut(in_rack, elsewhere)
        world.run_for(25_000)
        answer.cache_clear()
        page.reload()
        page.locator("body[data-shown-ms]").wait_for()
        photograph(page, "large")


def measure(options: argparse.Namespace) -> Iterator[Figure]:
    with (
        tempfile.TemporaryDirectory() as directory,
        open_site(Path(directory)) as site,
        open_browser(site.hosts[0]) as browser,
    ):
        site.form()
        site.fill()
        page = open_page(browser)
        page.wait_for_timeout(10_000)  # the hosts copy the new leases
        yield from first_view(page, options.repetitions, "3 hosts, 10,000 leases")
        yield from cost(site, page, options.seconds)
        yield from cuts(site, page, options.repetitions)
        if options.hosts:
            yield from large(page, options.hosts, options.leases, options.repetitions)


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.features.page",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--repetitions", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=30, help="of each of the four measurements of the daemons' CPU")
    parser.add_argument("--hosts", type=int, default=100, help="of the simulated cluster")
    parser.add_argument("--leases", type=int, default=100_000, help="of the simulated cluster")
    parser.add_argument("--json", action="store_true", help="print one JSON object instead of a table")
    options = parser.parse_args(arguments)
    if os.geteuid() != 0 or not CHROMIUM:
        parser.error("this needs chromium, and root for network namespaces")
    before = machine()
    if options.json:
        found = [{"name": name, "value": value, "bar": bar} for name, value, bar in measure(options)]
        print(json.dumps({"machine": before, "found": found}))
        return
    print(", ".join(f"{name} {value}" for name, value in before.items()))
    print("\n| | measured | bar | |\n|---|---|---|---|")
    for name, value, bar in measure(options):
        verdict = "|"
        if bar is not None:
            verdict = f"≤ {bar:g} | {'reached' if value <= bar else 'not reached'}"
        print(f"| {name} | {value:.2f} | {verdict} |", flush=True)


if __name__ == "__main__":
    main()
