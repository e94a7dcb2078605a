"""The commands `token add`, `token list`, `token revoke` and `audit`."""

__lazy_modules__ = [
    "ringipam",
    "ringipam.features.tenants.requests",
    "ringipam.features.tenants.tokens",
    "ringipam.results",
]

import json
import re
import sys
import time
from argparse import ArgumentTypeError, Namespace

from ringipam import Client
from ringipam.errors import InUseError, NotFoundError, RequestError
from ringipam.features.tenants.requests import DURATION_S_MAX
from ringipam.features.tenants.tokens import ID, without_secrets
from ringipam.model.counts import count_text
from ringipam.model.text import typed
from ringipam.model.times import UNITS_S, duration_s
from ringipam.results import AuditLineDict, SharedTokenDict
from ringipam.terminal import progress
from ringipam.terminal.arguments import (
    DAEMON,
    IF_NEEDED,
    Commands,
    add_command,
    add_group,
    argument,
    client,
    flag,
    watching,
)
from ringipam.terminal.output import print_change, print_json, print_rows, warn

FOLLOW_S = 0.5
ADD = "The token is printed once, as no host stores it. It works on all daemons with --http-shared-tokens."
REVOKE = "Exits with 1 if some hosts have not confirmed, and names them. They may accept the token until they are back."
AUDIT = "Each daemon has its own log. With --json, each line is one JSON object."


def add_commands(commands: Commands) -> None:
    actions = add_group(commands, "token", "make, list or revoke tokens for the API over TCP", "add|list|revoke")
    add_command(
        actions,
        "add",
        "make a token, and print it",
        _add,
        argument("name", "NAME", "what the token is for"),
        argument("--role", about="what it may do", choices=("read", "allocate", "admin"), required=True),
        argument("--tenant", "NAME", "confine it to the pools of this tenant of the address plan"),
        argument("--expires", "TIME", "it ends after this time, such as 12h or 90d (never)", type=_seconds),
        flag("--if-needed", "make none if there is a token of this name, role and tenant that has not expired"),
        *DAEMON,
        epilog=ADD,
    )
    add_command(actions, "list", "show all tokens, without their secrets", _list, *DAEMON)
    token_id = argument("token", "ID|NAME", "as in `ringipam token list`; a name must fit only one token")
    add_command(actions, "revoke", "end a token on all hosts", _revoke, token_id, IF_NEEDED, *DAEMON, epilog=REVOKE)
    add_command(
        commands,
        "audit",
        "show who has asked this host to change what",
        _audit,
        argument("--since", "TIME", "only the lines of this last time, such as 30m or 7d", type=_seconds),
        flag("--follow", "go on printing new lines"),
        *DAEMON,
        epilog=AUDIT,
    )


def _seconds(text: str) -> int:
    seconds = duration_s(text.strip())
    if not seconds:
        raise ArgumentTypeError(f"a time is a number above 0 with s, m, h or d, such as 90d, not {text[:40]!r}")
    if seconds > DURATION_S_MAX:
        raise ArgumentTypeError(f"a time is up to {DURATION_S_MAX // UNITS_S['d']:,} days, not {text!r}")
    return seconds


def _add(options: Namespace) -> None:
    daemon = client(options)
    name = typed(options.name)
    tenant = options.tenant and typed(options.tenant)
    known = (token for token in daemon.tokens()["tokens"] if not token["expired"])
    namesakes = [token for token in known if (token["name"], token["tenant"]) == (name, tenant)]
    if options.if_needed and namesakes:
        if not (same := [token for token in namesakes if token["role"] == options.role]):
            text = f"the token {name} exists with the role {namesakes[0]['role']}: revoke it, or choose another name"
            raise InUseError(text)
        warn(f"already done: the token {name} exists, with the id {same[0]['id']}")
        print_change(options, same[0], changed=False)
        return
    made = daemon.add_token(options.name, options.role, options.tenant, options.expires)
    others = [token["id"] for token in namesakes]
    print_change(options, {**made, "same_name": others}, made["token"], changed=True)
    if others:
        warn(f"this is a further token called {name}, beside {', '.join(others)}: --if-needed would have made none")
    if not options.json:
        warn(f"the token {made['id']} is not shown again: keep it in a file with mode 0600")


def _list(options: Namespace) -> None:
    report = client(options).tokens()
    if options.json:
        print_json(report)
        return
    rows = [
        (token["id"], token["name"], token["role"], token["tenant"] or "-", token["created"], _expiry_text(token))
        for token in report["tokens"]
    ]
    print_rows(("ID", "NAME", "ROLE", "TENANT", "CREATED", "EXPIRES"), rows, "there are no shared tokens")


def _expiry_text(token: SharedTokenDict) -> str:
    expires = token["expires"] or "never"
    return f"{expires} (expired)" if token["expired"] else expires


def _revoke(options: Namespace) -> None:
    daemon = client(options)
    token_id = _id_meant(daemon, typed(options.token), confirmed=options.if_needed)
    has_changed = watching(options, lambda: any(token["id"] == token_id for token in daemon.tokens()["tokens"]))
    revoked = daemon.revoke_token(token_id)
    print_change(options, revoked, f"the token {revoked['id']} is revoked on all hosts", changed=has_changed())


def _id_meant(daemon: Client, text: str, *, confirmed: bool) -> str:
    """Return the id of the token that has this id or name. A missing name is "already done" only if all hosts agree."""
    known = daemon.tokens()["tokens"]
    named = [token for token in known if token["id"] == text] or [token for token in known if token["name"] == text]
    ids = [token["id"] for token in named if not token["expired"]] or [token["id"] for token in named]
    if not ids and (re.fullmatch(ID, text) or without_secrets(text) != text):
        return text  # it may be revoked already, and the daemon explains a whole token
    if not ids and confirmed:
        ids = [token["id"] for token in daemon.tokens(confirmed=True)["tokens"] if token["name"] == text]
    if len(ids) > 1:
        raise RequestError(f"{len(ids)} tokens are called {text}: name one of the ids {', '.join(ids)}")
    if not ids:
        details = {"already_done": True} if confirmed else {}
        raise NotFoundError(f"there is no token {text[:80]!r}: see `ringipam token list`", **details)
    return ids[0]


def _audit(options: Namespace) -> None:
    daemon = client(options)
    progress.hide()
    page = daemon.audit(options.since)
    if page["unauthorized"] and not options.json:
        warn(
            f"not listed: {count_text(page['unauthorized'], 'request')} without a valid token since the daemon started"
        )
    while True:
        for line in page["lines"]:
            print(json.dumps(line) if options.json else _line_text(line))
        if not page["more"]:
            if not options.follow:
                return
            sys.stdout.flush()
            time.sleep(FOLLOW_S)
        # Until a line was read, the position is the beginning of the log.
        page = daemon.audit(options.since if page["next"] == "0:0" else None, page["next"])


def _line_text(line: AuditLineDict) -> str:
    who = " ".join(filter(None, (line["caller"], line["name"], line["tenant"] and f"of {line['tenant']}")))
    arguments = json.dumps(line["arguments"], ensure_ascii=False)
    outcome = ": ".join(filter(None, (line["result"], line["detail"])))
    text = "  ".join(filter(None, (line["at"], line["origin"], who, line["operation"], arguments, outcome)))
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)
