"""The page of `play` in a real browser: it fits each screen, and its labels can be read."""

import shutil
from collections.abc import Iterator
from itertools import combinations
from typing import Any

import pytest
from playwright.sync_api import Page, sync_playwright

from sim.play.chart import page
from sim.play.player import play
from sim.play.reading import load

CHROMIUM = shutil.which("chromium")
pytestmark = pytest.mark.skipif(not CHROMIUM, reason="needs chromium")

CROWDED = """\
iprange = "10.32.0.0/12"
hosts = { the-rack-in-the-cellar-of-the-old-building = 1, b = 1 }
founders = 1
plan = "plan.toml"
pool = { b = "web" }
starts_per_minute = 6
duration = "70s"
event = [
    { at = "2s", split = ["b"] },
    { at = "3s", burst = 1 },
    { at = "4s", delay = "10ms", for = "1s" },
    { at = "30s", burst = 20, on = "b" },
    { at = "69s", loss = "1%" },
]
"""
LABELS = """chart => [...chart.querySelectorAll("text")]
    .map(text => ({...text.getBoundingClientRect().toJSON(), text: text.textContent}))
    .filter(box => box.width)"""


@pytest.fixture(scope="module")
def shown(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Page]:
    folder = tmp_path_factory.mktemp("page")
    (folder / "plan.toml").write_text('pool.web.cidr = "10.32.0.0/28"\n')
    (folder / "my.toml").write_text(CROWDED)
    html = page(play(load(folder / "my.toml"), 1), "a-deployment-with-a-name-that-is-longer-than-a-phone.toml")
    with (
        sync_playwright() as playwright,
        playwright.chromium.launch(executable_path=CHROMIUM, args=["--disable-gpu"]) as browser,
    ):
        tab = browser.new_page()
        tab.set_content(html)
        yield tab


def overlap(first: dict[str, Any], second: dict[str, Any]) -> bool:
    is_beside = first["right"] <= second["left"] or second["right"] <= first["left"]
    return not is_beside and first["top"] < second["bottom"] and second["top"] < first["bottom"]


def test_the_advice_comes_first_and_keeps_its_values_whole(shown: Page) -> None:
    shown.set_viewport_size({"width": 360, "height": 740})

    assert shown.locator("h2").all_inner_texts()[:2] == ["What is enough", "The numbers above the charts"]
    assert set(shown.locator("code").evaluate_all("all => all.map(code => code.getClientRects().length)")) == {1}


@pytest.mark.parametrize("width", [360, 771, 1440])
def test_the_page_fits_the_screen_and_its_labels_can_be_read(shown: Page, width: int) -> None:
    shown.set_viewport_size({"width": width, "height": 740})

    assert shown.evaluate("document.documentElement.scrollWidth") <= width
    assert shown.get_by_role("heading", name="What is enough").is_visible()
    charts = shown.locator("figure").all()
    assert len(charts) == 2
    for chart in charts:
        labels = chart.evaluate(LABELS)
        assert {"0", "0s", "1", "1m"} <= {label["text"] for label in labels}
        assert [label for label in labels if label["height"] < 13] == []
        assert [label for label in labels if label["left"] < 0 or label["right"] > width] == []
        assert [pair for pair in combinations(labels, 2) if overlap(*pair)] == []
        line = chart.locator("polyline").first.evaluate("line => line.getBoundingClientRect().width")
        assert line == pytest.approx(chart.evaluate("chart => chart.clientWidth"), abs=3)
