"""The command `open`, which shows the page in a browser."""

__lazy_modules__ = ["webbrowser"]

import os
import socket
import webbrowser
from argparse import Namespace
from urllib.parse import urlsplit

from ringipam.errors import RequestError
from ringipam.features.page.requests import ShowPage
from ringipam.terminal.arguments import DAEMON, Commands, add_command, client
from ringipam.terminal.output import print_answer


def add_commands(commands: Commands) -> None:
    add_command(commands, "open", "open the page of the cluster in a browser, or print its address", _open, *DAEMON)


def _open(options: Namespace) -> None:
    page = client(options).perform(ShowPage)
    given = options.socket or os.environ.get("RINGIPAM_SOCKET", "")
    if given.startswith(("http://", "https://")):
        page |= {"url": f"{given.rstrip('/')}/", "is_local": False}
    if page["url"] is None:
        raise RequestError(
            "this daemon serves no page: run `ringipam setup --page`, or restart it with --http 127.0.0.1:6785 and"
            " --http-read-token-file FILE (docs/page.md)"
        )
    lines = [page["url"]]
    if page["token_file"]:
        lines.append(f"sign in with a token from {page['token_file']}")
    elif page.get("shared_tokens"):
        lines.append("sign in with a token of `ringipam token add NAME --role read`")
    has_screen = os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY") or os.environ.get("BROWSER")
    if not has_screen and page["is_local"]:
        place = urlsplit(page["url"])
        lines.append(f"on another computer, first run: ssh -L {place.port}:{place.netloc} {socket.gethostname()}")
    print_answer(options, page, *lines)
    if has_screen and not options.json:
        webbrowser.open(page["url"])
