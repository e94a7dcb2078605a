"""Reads keepalived.conf and vippy.conf, whose virtual addresses become groups of the address plan."""

import re
import shlex
from collections.abc import Iterator
from itertools import pairwise
from typing import Any

from msgspec import Struct, json

from ringipam.errors import RequestError
from ringipam.features.importing.formats.braces import KEEPALIVED, Statement, parse
from ringipam.features.importing.formats.includes import Includes
from ringipam.features.importing.found import (
    SETTINGS,
    Choices,
    Found,
    FoundGroup,
    Remark,
    as_name,
    parse_host,
    parse_json,
)
from ringipam.model.address import Cidr, address_text, enclosing
from ringipam.model.plan import NOTIFIED_MAX
from ringipam.model.processes import Needs, advice_for, cause_of, needs_of

ADDRESSES = ("virtual_ipaddress", "virtual_ipaddress_excluded")
HOOKS = {"notify_master": "up", "notify_backup": "down"}
TAKEN = (*ADDRESSES, *HOOKS, "interface", "state", "nopreempt", "track_script", "group")
OF_VRRP = re.compile(r"virtual_router_id|priority|advert_int|authentication|unicast_.*|mcast_src_ip|garp_.*|version")
"""Settings that only keepalived's protocol needs."""
EVALUATED = ("@", "$", "~")
"""The beginnings of conditions, variables and loops."""
CHECK = {"interval": "interval_s", "timeout": "timeout_s", "rise": "rise", "fall": "fall"}
SHELL = re.compile(r"[|&;<>$`]")


def _placed(text: str, device: str) -> str:
    """Both programs take an address without a length for a network of its own."""
    address, prefix_len = parse_host(text)
    length = Cidr(address, 0).bits if prefix_len is None else prefix_len
    interface = f"{address_text(address)}/{length}"
    return f"{interface}@{device}" if device else interface


# ── keepalived ───────────────────────────────────────────────────────────────────────────────────


def read_keepalived(text: str, name: str, found: Found, choices: Choices) -> None:
    top = parse(text, name, KEEPALIVED, Includes(name, text, found, choices))
    instances: dict[str, Statement] = {}
    for instance in top.all("vrrp_instance"):
        if (first := instances.setdefault(instance.word(1), instance)) is not instance:
            found.problem(instance.place, f"{first.place} has an instance {instance.word(1)} too: rename one of them")
    for statement in top.block:
        if statement.word(0).startswith(EVALUATED):
            found.problem(statement.place, f"{_keyword(statement)} is not evaluated: import a file that has the result")
        elif statement.word(0) == "global_defs":
            found.skip(statement.place, SETTINGS)
        elif statement.word(0) not in ("vrrp_instance", "vrrp_sync_group", "vrrp_script") and not statement.is_include:
            found.note(statement.place, f"{statement.word(0)} is not taken over: ringipam only moves addresses")
    for sync in top.all("vrrp_sync_group"):
        names = [word for group in sync.all("group") for line in group.block for word in line.words]
        if missing := [member for member in names if member not in instances]:
            found.problem(sync.place, f"there is no vrrp_instance {missing[0]}, or it is in another group")
        members = [instances.pop(member) for member in names if member in instances]
        found.attempt(sync.place, _read_group, [sync, *members], top, found, choices)
    for instance in instances.values():
        found.attempt(instance.place, _read_group, [instance], top, found, choices)


def _read_group(parts: list[Statement], top: Statement, found: Found, choices: Choices) -> None:
    """Make one group of an instance, or of a sync group and its instances."""
    name = as_name(parts[0].word(1))
    place = parts[0].place
    whole = Statement(place, [], [statement for part in parts for statement in part.block])
    _check_settings(name, whole, found)
    settings: dict[str, Any] = {"addresses": [text for part in parts for text in _addresses(part, found)]}
    if whole.value("state").upper() == "MASTER":
        if choices.prefer:
            settings["prefer"] = choices.prefer
        else:
            found.note(place, f"{name} prefers no host, as the file does not name its own: --prefer HOST does")
    elif choices.prefer:
        found.note(place, f"{name} does not prefer {choices.prefer}, as it has no `state MASTER`")
    if whole.all("nopreempt"):
        settings["failback"] = False
    commands: dict[str, str] = {}
    if check := _check(whole, top, commands, found):
        settings["check"] = check
    for key, event in HOOKS.items():
        if command := _hook(whole, key, found):
            settings.setdefault("hooks", {})[event] = hook = as_name(f"{name:.50}-{event}")
            commands[hook] = command
    _note_commands(place, commands, found)
    if check:
        _note_rights(check["command"], commands[check["command"]], found)
    found.groups.append(FoundGroup(place, name, settings))


def _check_settings(name: str, whole: Statement, found: Found) -> None:
    if unread := next((inner for outer in whole.block for inner in (outer, *outer.block) if inner.is_include), None):
        raise RequestError(f"{name} needs {unread.word(1)}, which is not read")
    for setting in whole.block:
        if setting.word(0).startswith(EVALUATED):
            raise RequestError(
                f"{_keyword(setting)} in {setting.place} is not evaluated: write the instance without it"
            )
        if OF_VRRP.fullmatch(setting.word(0)):
            found.skip(setting.place, SETTINGS)
        elif setting.word(0) not in TAKEN:
            found.note(setting.place, f"{setting.word(0)} is not taken over")


def _keyword(statement: Statement) -> str:
    return statement.word(0).partition("=")[0]  # a variable can have a password


def _note_commands(place: str, commands: dict[str, str], found: Found) -> None:
    for key, command in commands.items():
        try:
            shlex.split(command)
        except ValueError:
            raise RequestError(f"a quote is not closed in the command {key}") from None
        found.note(place, f"each host needs this under [commands] in ringipam.toml: {_toml(key)} = {_toml(command)}")
        if SHELL.search(command) and not re.match(r"\S*sh -c ", command):
            found.note(place, f"{key} runs without a shell and its variables: if it needs them, put it into a script")


def _note_rights(name: str, command: str, found: Found) -> None:
    """keepalived runs a check as root. The service of ringipam has fewer rights."""
    if needs := needs_of(command):
        text = f"the check {name} looks for a process, so its addresses will stay down"
    elif needs is None:
        text = f"the script of the check {name} cannot be read here. If it looks for a process, it will fail"
    else:
        return
    needs = needs or Needs.SEE
    text += f": as a service, {cause_of(needs)}. Before you stop keepalived, {advice_for(needs)}"
    if Remark("", text) not in found.notes:
        found.note("", text)


def _hook(whole: Statement, key: str, found: Found) -> str:
    if len({hook.word(1) for hook in whole.all(key)}) > 1:
        raise RequestError(f"a group has one hook for {key}: join the commands of its instances in one script")
    for hook in whole.all(key):
        if len(hook.words) > 2:
            found.note(hook.place, f"{' '.join(hook.words[2:])!r} is not taken over: hooks run as the daemon's user")
    return whole.value(key)


def _addresses(instance: Statement, found: Found) -> Iterator[str]:
    for line in (line for key in ADDRESSES for block in instance.all(key) for line in block.block):
        text, *rest = line.words
        device = instance.value("interface")
        if "dev" in rest[:-1]:
            device = rest.pop(rest.index("dev") + 1)
            rest.remove("dev")
        if "$" in device:
            raise RequestError(f"{device} is not evaluated: write the instance without it")
        for before, word in pairwise(["", *rest]):
            if re.match(r"[0-9]+\.[0-9]+\.|[0-9a-fA-F]*:.*:", word) and before not in ("brd", "broadcast", "peer"):
                raise RequestError(f"{line.place} has several addresses: write each in a line of its own")
        if rest:
            found.note(line.place, f"{' '.join(rest)} is not taken over")
        yield _placed(text, device)


def _check(whole: Statement, top: Statement, commands: dict[str, str], found: Found) -> dict[str, Any]:
    tracked = {line.word(0): line for block in whole.all("track_script") for line in block.block}
    if not tracked:
        return {}
    if len(tracked) > 1:
        raise RequestError(f"a group has one check: join {' and '.join(tracked)} in one script")
    name, line = tracked.popitem()
    script = next(iter(top.all("vrrp_script", name)), None)
    if script is None or not script.value("script"):
        raise RequestError(f"there is no vrrp_script {name} with a script")
    if any("reverse" in statement.words for statement in (line, *script.all("weight"))):
        raise RequestError(f"a check cannot be reversed: let {name} succeed on a healthy host")
    for setting in script.block:
        if setting.word(0) not in ("script", "weight", *CHECK):
            found.note(setting.place, f"{setting.word(0)} is not taken over")
    if script.value("weight") not in ("", "0") or "weight" in line.words:
        found.note(script.place, "weight is not taken over: a host that fails the check hands the group over")
    _, first, *rest = next(setting for setting in script.all("script") if len(setting.words) > 1).words
    commands[as_name(name)] = " ".join([first, *(shlex.quote(word) if " " in word else word for word in rest)])
    check: dict[str, Any] = {"command": as_name(name), "rise": 1, "fall": 1}  # keepalived's defaults
    for key, ours in CHECK.items():
        if text := script.value(key):
            if not re.fullmatch(r"[0-9]{1,6}(\.[0-9]{1,6})?", text):
                raise RequestError(f"{key} of {name} is not a number: {text[:80]!r}")
            check[ours] = float(text) if "." in text else int(text)
    return check


def _toml(text: str) -> str:
    return json.encode(text).decode()


# ── vippy ────────────────────────────────────────────────────────────────────────────────────────


class _Vip(Struct):
    ip: str
    interface: str = ""


class _Vippy(Struct):
    vips: list[list[str | _Vip]]
    notify: list[str | _Vip] = []
    plugins: Any = None


def read_vippy(text: str, name: str, found: Found, _: Choices) -> None:
    config = parse_json(text, name, _Vippy, "it is no configuration of vippy")
    if config.plugins:
        found.note(name, "plugins are not taken over: give the groups a check and hooks")
    for number, items in enumerate(config.vips, 1):
        first = next((vip.ip for vip in items if isinstance(vip, _Vip)), "")
        line = text.count("\n", 0, text.find(f'"{first}"', text.find('"vips"')) + 1) + 1
        found.attempt(f"{name}:{line}", _read_vips, f"{name}:{line}", number, items, config, found)


def _read_vips(place: str, number: int, items: list[str | _Vip], config: _Vippy, found: Found) -> None:
    vips = [vip for vip in items if isinstance(vip, _Vip)]
    settings: dict[str, Any] = {"addresses": [_placed(vip.ip, vip.interface) for vip in vips]}
    if items and isinstance(items[0], str):
        settings["prefer"] = items[0]
    own = [_network(vip.ip) for vip in vips]
    notified = (_network(vip.ip) for vip in config.notify if isinstance(vip, _Vip))
    near = [subnet for subnet in notified if any(subnet.range.intersect(network.range) for network in own)]
    if sum(subnet.size for subnet in near) > NOTIFIED_MAX:
        found.note(place, f"notify is not taken over, as it has more than {NOTIFIED_MAX} addresses")
    elif near:
        settings["notify"] = list(map(str, near))
    suffix = vips[0].ip.partition("/")[0] if vips else number
    found.groups.append(FoundGroup(place, as_name(f"vip-{suffix}"), settings))


def _network(text: str) -> Cidr:
    address, prefix_len = parse_host(text)
    return enclosing(address, Cidr(address, 0).bits if prefix_len is None else prefix_len)
