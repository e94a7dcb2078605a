"""Three daemons with an address plan, and a Chromium on the first host. For the page's tests and its benchmark."""

import json
import os
import shlex
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from ipaddress import IPv4Address
from pathlib import Path
from random import Random

from daemons import until
from lab import Host, Lab
from PIL import Image
from playwright.sync_api import Browser, Page, sync_playwright

CHROMIUM = shutil.which("chromium")
TOKEN = "a-token-that-only-reads-4711"
URL = "http://127.0.0.1:6784/"
RANGES = "10.32.0.0/16", "10.50.0.0/21", "10.60.0.0/30", "fd00:32::/64"
ALONE = ("--docker-plugin", "none", "--docker-api", "none", "--watch", "none")
DESKTOP, PHONE = {"width": 1440, "height": 900}, {"width": 360, "height": 740}
PLAN = {
    "pool": {
        "pods": {"cidr": "10.32.0.0/18", "description": "Kubernetes"},
        "web": {"cidr": "10.32.96.0/22", "description": "Shop and API"},
        "batch": {"cidr": "10.32.192.0/20"},
        "printers": {"cidr": "10.32.240.0/24", "managed": False},
    }
}
LEASES = (
    # the host's index, the kind of container, the first address, the pool's prefix length, how many
    (0, "shop", "10.32.0.10", 18, 3_000),
    (1, "api", "10.32.24.0", 18, 2_600),
    (2, "worker", "10.32.44.0", 18, 2_200),
    (1, "proxy", "10.32.96.1", 22, 800),
    (2, "job", "10.32.192.1", 20, 1_400),
)
KNOWN = "10.32.4.7"
KNOWN_LEASE = {"id": "billing-db", "labels": {"description": "Invoices, ask Finance", "mac": "02:42:0a:20:04:07"}}


def send(host: Host, method: str, path: str, **body: object) -> None:
    status, text = host.http(method, path, json.dumps(body))
    assert status in (200, 201), text


class Site:
    def __init__(self, lab: Lab, directory: Path, options: Sequence[str]) -> None:
        self.hosts = lab.hosts
        self.token_file = directory / "token"
        self.token_file.touch(0o600)
        self.token_file.write_text(TOKEN)
        self.options = *ALONE, "--http", "127.0.0.1:6784", "--http-read-token-file", str(self.token_file), *options
        lab.launch_all(*self.options)

    def form(self) -> None:
        """Form the ring, and apply the plan."""
        send(self.hosts[0], "POST", "/v1/prime")
        until("all have the ring", lambda: all(host.view("status")["cluster"] for host in self.hosts))
        until("the hosts know each other", lambda: all(host.alive() == 2 for host in self.hosts))
        send(self.hosts[0], "PUT", "/v1/plan", plan=PLAN)
        until("all have the plan", lambda: all(host.view("plan")["plan"] for host in self.hosts))

    def fill(self) -> None:
        """Make 10,000 leases, with gaps as containers leave them. One of them is `KNOWN_LEASE`."""
        for index, kind, first, prefix_len, count in LEASES:
            claims, address, chance = [], IPv4Address(first), Random(kind)
            for number in range(count):
                holder = KNOWN_LEASE if str(address) == KNOWN else {"id": f"{kind}-{number}"}
                claims.append({**holder, "address": f"{address}/{prefix_len}", "class": "container"})
                gaps = 0.1 if kind == "proxy" else 0.9 * (number / count) ** 2
                address += 1
                while str(address) != KNOWN and chance.random() < gaps:
                    address += 1
            for start in range(0, count, 1_000):
                send(self.hosts[index], "POST", "/v1/import", claims=claims[start : start + 1_000], timeout_s=50)


@contextmanager
def open_site(directory: Path, *options: str) -> Iterator[Site]:
    """The hosts have no ring until `Site.form`."""
    with Lab(directory, 3, *RANGES) as lab:
        yield Site(lab, directory, options)


@contextmanager
def open_browser(host: Host) -> Iterator[Browser]:
    """The browser runs in the host's network namespace, so it reaches that daemon also when the host is cut off."""
    program = host.directory / "chromium"
    program.write_text(f'#!/bin/sh\nexec {shlex.join([*host.inside, str(CHROMIUM)])} "$@"\n')
    program.chmod(0o700)
    options = ["--disable-gpu", "--disable-lcd-text"]
    with sync_playwright() as playwright, playwright.chromium.launch(executable_path=program, args=options) as browser:
        yield browser


def sign_in(page: Page, token: str = TOKEN) -> None:
    page.get_by_label("Token").fill(token)
    page.keyboard.press("Enter")


def set_theme(page: Page, theme: str) -> None:
    page.emulate_media(color_scheme=theme)
    page.locator("#theme", has_text="Dark" if theme == "light" else "Light").wait_for()
    page.evaluate("new Promise(requestAnimationFrame)")


def photograph(page: Page, name: str, *, whole: bool = False) -> None:
    """Write page-NAME-light.png and page-NAME-dark.png, if $RINGIPAM_SCREENSHOTS names a directory."""
    if not (directory := os.environ.get("RINGIPAM_SCREENSHOTS")):
        return
    for theme in "dark", "light":
        set_theme(page, theme)
        path = Path(directory, f"page-{name}-{theme}.png")
        page.screenshot(path=path, full_page=whole, animations="disabled")
        with Image.open(path) as image:
            small = image.convert("RGB").quantize(256, Image.Quantize.MAXCOVERAGE, dither=Image.Dither.NONE)
        small.save(path, optimize=True)
