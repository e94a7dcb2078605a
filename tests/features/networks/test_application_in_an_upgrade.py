"""A Compose project with nginx in front of two networks, on two hosts with Docker 28 that are upgraded from 0.7."""

import json
import shutil
import socket
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from itertools import cycle
from pathlib import Path
from threading import Event

import pytest
from daemons import until
from debians import DOCKER_28, MARKS, Debian, Hosts, build_last_release, build_package, two_hosts
from nginx_image import add_nginx_image

from packages.tools import VERSION
from ringipam.kernel.namespaces import inside

pytestmark = [
    pytest.mark.beyond_ci,
    *MARKS,
    pytest.mark.feature("setup", "routes", "dns"),
    pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx"),
]
WAIT_S = 180
PAUSE_S = 0.02
PORT = 7007
OWN_PORTS = range(10_000, 32_000)
SO_RCVBUFFORCE = 33
SETUP = "--yes --dns --read-docker-api --docker-bridge"
COMPOSE = """
x-server: &server
  image: busybox
  command: sh -c 'hostname > /tmp/index.html; exec httpd -f -h /tmp'
services:
  proxy:
    image: nginx
    command: sh -c '${PRELUDE:-true}; exec nginx'
    volumes: ["./site.conf:/etc/nginx/conf.d/default.conf:ro"]
    networks: [shop, blog]
    ports: ["80:80"]
  shop: {<<: *server, hostname: shop, networks: [shop]}
  blog: {<<: *server, hostname: blog, networks: [blog]}
networks:
  shop: {ipam: {driver: ringipam}}
  blog: {ipam: {driver: ringipam}}
"""
SITE = "server { listen 80; location /shop { proxy_pass http://shop/; } location /blog { proxy_pass http://blog/; } }"
"""nginx looks both names up once, and ends if it does not find one."""
AWAIT_NAMES = "until ping -c 1 shop && ping -c 1 blog; do sleep 1; done"
"""With 0.7, a container in two networks finds no name at its start."""
SERVERS = "shop", "blog"


@pytest.fixture
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hosts]:
    """Both hosts run 0.7, and have today's package in /srv."""
    older = build_last_release(tmp_path_factory.mktemp("release"))
    newer = build_package(tmp_path_factory.mktemp("today"))
    with two_hosts(DOCKER_28, older, tmp_path_factory.mktemp("hosts")) as lan:
        hosts = host1, host2 = lan.hosts
        for host in hosts:
            host.run(f"mv {host.machine.receive(newer)} /srv/newer.deb; apt-get install -y ./dist/*.deb")
        host1.run(f"ringipam setup {SETUP}")
        host2.write("password", host1.run("cat /etc/ringipam/password"))
        host2.run(f"ringipam setup host1 --password-file password {SETUP}")
        for host in hosts:
            host.run("systemctl restart docker")
            host.add_image("docker")
            host.write("compose.yaml", COMPOSE)
        add_nginx_image(host1)
        host1.write("site.conf", SITE)
        yield hosts


class Container:
    def __init__(self, host: Debian, service: str) -> None:
        (found,) = json.loads(host.run(f"docker inspect site-{service}-1"))
        self.name = service
        self.addresses = {name: at["IPAddress"] for name, at in found["NetworkSettings"]["Networks"].items()}
        self._namespace = Path(f"/proc/{host.machine.first_pid}/root/proc/{found['State']['Pid']}/ns/net")

    def udp(self, port: int) -> socket.socket:
        opened = inside(self._namespace, partial(socket.socket, socket.AF_INET, socket.SOCK_DGRAM))
        opened.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 1 << 26)
        opened.setblocking(False)
        opened.bind(("0.0.0.0", port))
        return opened


class Traffic:
    """Datagrams between the proxy and both servers. Each has a port of its own, so it is a new connection."""

    def __init__(self, proxy: Container, servers: list[Container], stack: ExitStack) -> None:
        self._ways = [(proxy, server, server.addresses[f"site_{server.name}"]) for server in servers]
        self._ways += [(server, proxy, proxy.addresses[f"site_{server.name}"]) for server in servers]
        self._receivers = [stack.enter_context(container.udp(PORT)) for container in (proxy, *servers)]
        self._on_their_way: set[str] = set()
        self._ports = cycle(OWN_PORTS)
        self.rounds = 0

    def run(self, stop: Event) -> None:
        while not stop.wait(PAUSE_S):
            self.rounds += 1
            for source, target, address in self._ways:
                text = f"{source.name} → {target.name} at {time.strftime('%X')}, number {self.rounds}"
                self._on_their_way.add(text)
                with source.udp(next(self._ports)) as sender:
                    sender.sendto(text.encode(), (address, PORT))

    def lost(self) -> list[str]:
        for receiver in self._receivers:
            with suppress(BlockingIOError):
                while True:
                    self._on_their_way.discard(receiver.recv(128).decode())
        return sorted(self._on_their_way)


def pages(host: Debian) -> tuple[str, ...]:
    return tuple(host.run(f"busybox wget -qO- http://host1/{server} 2>&1 || true") for server in SERVERS)


def await_pages(hosts: Hosts) -> None:
    with suppress(AssertionError):
        until("nginx serves both sites", lambda: pages(hosts[1]) == SERVERS, WAIT_S)
    assert pages(hosts[1]) == SERVERS, hosts[0].run("docker logs --tail 20 site-proxy-1 2>&1")


def fetch_pages(host: Debian, stop: Event) -> Counter[tuple[str, ...]]:
    seen = Counter([pages(host)])
    while not stop.wait(0.2):
        seen[pages(host)] += 1
    return seen


def upgrade(host: Debian) -> None:
    def is_linked() -> bool:
        return json.loads(host.run("ringipam status --json"))["peers"]["alive"] == 1

    host.run("apt-get install -y /srv/newer.deb")
    assert host.run("ringipam --version") == f"ringipam {VERSION}"
    until(f"{host.name} has its link again", is_linked, WAIT_S)
    until(f"{host.name} has its new filter", partial(host.succeeds, "nft list ruleset | grep 'chain zones'"), WAIT_S)


def test_no_packet_is_lost_while_both_hosts_are_upgraded(hosts: Hosts) -> None:
    host1, host2 = hosts
    assert host1.run("docker version -f '{{.Server.Version}}'").startswith("28.")
    host2.run("docker compose -p site up -d shop blog")
    host1.run(f"PRELUDE='{AWAIT_NAMES}' docker compose -p site up -d proxy")
    await_pages(hosts)
    stop = Event()
    with ExitStack() as stack:
        traffic = Traffic(Container(host1, "proxy"), [Container(host2, server) for server in SERVERS], stack)
        threads = stack.enter_context(ThreadPoolExecutor())
        stack.callback(stop.set)
        sending = threads.submit(traffic.run, stop)
        fetching = threads.submit(fetch_pages, host2, stop)
        for host in hosts:
            upgrade(host)
            later = traffic.rounds + 250  # the other host learns of the new release meanwhile
            until("more datagrams are sent", lambda later=later: traffic.rounds > later or sending.done(), WAIT_S)
        stop.set()
        sending.result()
        assert list(fetching.result()) == [SERVERS]
        with suppress(AssertionError):
            until("the last datagrams arrive", lambda: not traffic.lost())
        assert traffic.lost() == []

    # Today, nginx finds both names at its start.
    host1.run("docker compose -p site up -d --force-recreate proxy")
    await_pages(hosts)
    blog = Container(host2, "blog").addresses["site_blog"]
    assert not host2.succeeds(f"docker exec site-shop-1 ping -c 1 -W 1 {blog}")
