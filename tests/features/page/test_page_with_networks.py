"""A real browser shows the networks and tunnels of three real daemons. h3 keeps no routes, so it is left out.

The tests build on one cluster, and the first one sees it without networks and tunnels.
"""

import re
from ipaddress import IPv4Address

import pytest
from axe_playwright_python.sync_playwright import Axe
from browsing import CHROMIUM, DESKTOP, PHONE, TOKEN, URL, open_browser, photograph, send, sign_in
from daemons import until
from lab import run
from playwright.sync_api import expect
from tunnelling import MARKS, tunnel_lab

pytestmark = [
    pytest.mark.long,
    *MARKS,
    pytest.mark.feature("importing", "networks", "dns"),
    pytest.mark.skipif(not CHROMIUM, reason="needs chromium"),
]

PATIENCE_MS = 40_000
MARKUP = "<img/src=x/onerror=alert(1)></bdi>שלום".ljust(200, "W")
SUBNETS = {"shop": "10.40.0.0/20", "staging": "10.41.0.0/20"}
POD = {"ringipam.pod": "api-0", "ringipam.namespace": "team"}

expect.set_options(timeout=PATIENCE_MS)


def plan_of(subnets):
    pools = {name: {"cidr": cidr, "hosts": ["ringipam.networks"]} for name, cidr in subnets.items()}
    return {"pool": pools, "network": {name: {"subnets": [cidr]} for name, cidr in subnets.items()}}


def claim(address, holder=None, **labels):
    """Without a holder, the id is the address, as with Docker."""
    return {"id": holder or "_", "address": f"{address}/20", "class": "container", "labels": labels}


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    directory = tmp_path_factory.mktemp("page")
    token_file = directory / "token"
    token_file.touch(0o600)
    token_file.write_text(TOKEN)
    with tunnel_lab(directory, 3, "10.32.0.0/12") as lab:
        first = ("--http", "127.0.0.1:6784", "--http-read-token-file", str(token_file), "--dns")
        for host, options in zip(lab.hosts, (first, (), ("--routes", "off")), strict=True):
            host.launch(*options, *lab.peers_of(host), wait=False)
        until("the hosts answer", lambda: all(host.answers() for host in lab.hosts), 60)
        send(lab.hosts[0], "POST", "/v1/prime")
        until("the hosts know each other", lambda: all(host.alive() == 2 for host in lab.hosts))
        yield lab.hosts


@pytest.fixture(scope="module")
def networks(hosts):
    first, second, _ = hosts
    send(first, "PUT", "/v1/plan", plan=plan_of(SUBNETS))
    until("h2 has the networks", lambda: second.view("networks")["networks"])
    on_first = [claim("10.40.0.2", "f" * 64, **POD), claim("10.40.0.3"), claim("10.41.0.2", "web")]
    on_second = [claim("10.40.1.2", dns="shop-db-1 db 0123456789ab"), claim("10.41.1.2", "db")]
    gateway = {"id": "gateway:10.40.0.0/20", "address": "10.40.1.1/20"}
    send(first, "POST", "/v1/import", claims=on_first)
    send(second, "POST", "/v1/import", claims=[*on_second, gateway])


@pytest.fixture(scope="module")
def tab(hosts):
    with open_browser(hosts[0]) as browser:
        page = browser.new_page(viewport=DESKTOP)
        page.set_default_timeout(PATIENCE_MS)
        page.errors, page.urls = [], []
        page.on("console", lambda message: message.type in ("error", "warning") and page.errors.append(message.text))
        page.on("pageerror", lambda error: page.errors.append(error.stack))
        page.on("request", lambda request: page.urls.append(request.url))
        page.goto(URL)
        sign_in(page)
        page.locator("#cluster").wait_for()
        yield page


@pytest.fixture
def page(tab):
    tab.goto("about:blank")
    tab.set_viewport_size(DESKTOP)
    tab.errors.clear()
    tab.urls.clear()
    tab.goto(URL)
    yield tab
    tab.unroute_all()
    assert tab.errors == []


def network(page, name):
    return page.locator(f'#network-list > [data-key="{name}"]')


def column(page, title):
    expect(page.locator("#hosts thead")).to_contain_text(title)
    index = page.locator("#hosts thead th").all_text_contents().index(title)
    return page.locator(f"#hosts tbody tr > :nth-child({index + 1})")


def test_containers_are_counted_apart_from_blocks_and_nothing_shows_of_networks_or_tunnels(hosts, page):
    hosts[1].cli("allocate", "bridge", "--block", "24")
    for holder in "a", "b":
        send(hosts[0], "POST", "/v1/leases", id=holder)

    expect(page.locator("#details")).to_contain_text("2 containers. 256 addresses are in blocks.258 of 1,048,576")
    expect(column(page, "Containers")).to_have_text(["2", "0", "0"])
    expect(column(page, "Leased")).to_have_text(["2", "256", "0"])
    expect(page.locator("#networks")).to_be_hidden()
    expect(page.locator("#hosts .tunnel")).to_have_count(0)
    assert not [url for url in page.urls if re.search("v1/(networks|leases|dns)", url)]
    for host, holder in (hosts[0], "a"), (hosts[0], "b"), (hosts[1], "bridge"):
        host.cli("release", holder)


def test_each_network_has_its_containers_by_name_and_host(networks, page):
    expect(network(page, "shop").locator("tbody tr")).to_have_text(
        ["shop-db-1 dbh210.40.1.2", "team/api-0h110.40.0.2", "no nameh110.40.0.3"]
    )
    expect(network(page, "staging").locator("tbody tr")).to_have_text(["dbh210.41.1.2", "webh110.41.0.2"])
    expect(page.locator("#network-notes")).to_contain_text("h3 is left out: it needs")
    expect(page.locator("#pools")).to_contain_text("of the network staging")
    expect(page.locator("#pools")).not_to_contain_text("ringipam.networks")
    assert Axe().run(page).response["violations"] == []
    page.locator("#networks").evaluate("(panel) => panel.scrollIntoView({ block: 'end' })")
    photograph(page, "networks")

    network(page, "shop").get_by_role("button").click()
    expect(network(page, "shop")).to_have_text("shop10.40.0.0/203 containers")
    network(page, "staging").get_by_text("10.41.1.2").click()
    expect(page.locator("#details")).to_contain_text(re.compile("db.*Networkstaging"))


def test_containers_in_a_block_of_podman_come_from_dns(hosts, networks, page):
    hosts[1].cli("allocate", "podman:staging", "--block", "24", "--pool", "staging")
    [block] = hosts[1].view("leases?id=podman:staging")["leases"]
    address = str(IPv4Address(block["address"]) + 2)
    record = {"name": "cache", "address": address, "host": "h2", "reachable": True}
    page.route("**/v1/dns", lambda route: route.fulfill(json={"domain": "x", "server": "", "records": [record]}))
    page.reload()

    expect(network(page, "staging").locator("tbody tr").first).to_have_text(f"cacheh2{address}")
    expect(network(page, "staging")).to_contain_text("1 block on h2")


def test_a_daemon_without_the_feature_shows_no_networks(networks, page):
    page.goto("about:blank")  # or the page that was loaded before can get the 404
    page.route("**/v1/networks", lambda route: route.fulfill(status=404))
    with page.expect_console_message(lambda message: "status of 404" in message.text):
        page.goto(URL)

    expect(page.locator("#pools")).to_contain_text("staging")
    expect(page.locator("#networks")).to_be_hidden()
    page.errors[:] = [text for text in page.errors if "status of 404" not in text]


def test_names_of_containers_stay_text_also_on_a_phone(hosts, networks, page):
    claims = [claim("10.41.0.8", MARKUP), claim("10.41.0.9", "pod", **{"ringipam.pod": MARKUP})]
    send(hosts[0], "POST", "/v1/import", claims=claims)
    page.set_viewport_size(PHONE)
    page.reload()

    expect(network(page, "staging").get_by_text(MARKUP)).to_have_count(2)
    expect(page.locator("main img")).to_have_count(0)
    assert page.evaluate("document.documentElement.scrollWidth <= document.documentElement.clientWidth")


def test_4096_networks_with_thousands_of_containers_need_few_requests_and_rows(hosts, networks, page):
    for first in range(0, 3_000, 1_000):
        numbers = range(first, first + 1_000)
        claims = [claim(str(IPv4Address("10.40.2.0") + number), f"job-{number}") for number in numbers]
        send(hosts[0], "POST", "/v1/import", claims=claims, timeout_s=50)
    # The plan comes second. Claims need the other hosts, and so large a plan keeps those busy for seconds.
    more = {f"team-{number}": f"10.44.{number // 16}.{number % 16 * 16}/28" for number in range(4_094)}
    send(hosts[0], "PUT", "/v1/plan", plan=plan_of(SUBNETS | more))
    page.urls.clear()
    page.reload()

    expect(network(page, "shop")).to_contain_text("100 of 3,003 are shown")
    expect(page.locator("#network-list > [data-key]")).to_have_count(100)
    expect(page.locator("#network-list")).to_contain_text("100 of 4,096 networks are shown")
    expect(page.locator("#pools")).to_contain_text("100 of 4,097 are shown")
    for number in range(5):
        network(page, f"team-{number}").get_by_role("button").click()
    expect(page.locator("#network-list [aria-expanded=true]")).to_have_count(4)
    assert len({url for url in page.urls if "v1/leases" in url}) == 7
    network(page, "shop").get_by_role("button").click()
    page.get_by_label("Filter the networks").fill("JOB-2999")
    expect(page.locator("#network-list tbody th")).to_have_text(["job-2999"])
    expect(page.locator("#network-list > li")).to_have_count(4)
    page.get_by_label("Filter the networks").fill("team-4093")
    expect(network(page, "team-4093")).to_be_visible()


def test_the_table_of_hosts_shows_a_host_without_a_handshake(hosts, networks, page):
    """This test comes last, as Chromium drops its open requests when a tunnel comes or goes on its host."""
    first, second, _ = hosts
    first.cli("tunnels", "on", "--force")
    page.reload()
    expect(page.locator("#hosts .tunnel")).to_have_text(["tunnel up", "no tunnel"])
    until("h2 has an address in its tunnel", lambda: second.view("leases?id=gateway:tunnel")["leases"])
    page.reload()
    expect(column(page, "Containers").nth(1)).to_have_text("2")

    rules = "table inet closed { chain arriving { type filter hook input priority -9; udp dport 6783 drop; }; }"
    run(*second.inside, "nft", "-f", "-", input_text=rules)
    first.cli("tunnels", "off")
    until("the tunnel has gone", lambda: not first.view("tunnels")["interface"])
    expect(page.locator("#hosts .tunnel")).to_have_count(0)
    first.cli("tunnels", "on", "--force")
    page.reload()

    expect(page.locator("#hosts .tunnel")).to_have_text(["no handshake", "no tunnel"])
    expect(page.get_by_title("no handshake: open UDP port 6783 between the hosts")).to_be_visible()
    photograph(page, "tunnels")
    page.goto("about:blank")
    first.cli("tunnels", "off")
    page.errors[:] = [text for text in page.errors if "ERR_NETWORK_CHANGED" not in text]
