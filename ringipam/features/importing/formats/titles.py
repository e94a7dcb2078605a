"""Tells the role of a column by its title, in English or German."""

import re
from collections.abc import Mapping
from functools import lru_cache

IP = r"(ip|ipv[46]|ip[46])?(addr|address|adresse)?"
NAMES = (
    *("hostname", "dnsname", "fqdn", "name", "host", "devicename", "servername", "machine", "server", "device"),
    *("computername", "rechnername", "gerätename", "machinename", "vmname", "nodename", "containername"),
    *("computer", "rechner", "gerät", "geraet", "vm", "node", "container"),
)
"""Earlier ones name a row better."""
MAY_BE_HOST = ("vm", "node", "container")
"""These can also name where the holder of a row runs."""
TITLES = {
    "address": r"(host|static|fixed|primary)?(ip|ipv[46]|ip[46])(addr|address|addresses|adresse)?"
    r"|addr|address|adresse(ip)?",
    "prefix": r"(ip|ipv[46])?((sub)?(net|netz)(work|werk)?(mask|maske|address|adresse|cidr)?|prefix(len|length)?|cidr)"
    r"|mask|maske|len|length|bits",
    "mac": r"(mac|hw|hardware|ethernet|physical)(addr|address|adresse)|mac|ether",
    "name": "|".join(NAMES),
    "note": r"descriptions?|desc|notes?|comments?|remarks?|purpose|beschreibung|bemerkung(en)?|kommentare?|notiz(en)?",
    "status": r"(ip|address|lease|binding)?(status|state)",
    "gateway": rf"{IP}(default|standard|std)?(gateway|gw|router){IP}|defaultroute",
    "service": rf"(primary|secondary)?(dns|ntp|nameserver|dhcp(?=server|relay))(servers?|relay|s)?[12]?(ip)?"
    rf"|(broadcast|bcast){IP}|wildcard(mask)?",
    "network": r"nat(inside|outside)|vlan(id|tag)?|vrf",
    "aside": r"id|(switch)?port|tenant|role|assigned|owner|location|site|room|rack|interface"
    r"|section|tags?|tenantgroup|fwobject|(device)?(type|typ)|category|vendor|manufacturer|hersteller|modell?|os|platform"
    r"|created|last(seen|updated)|expires?",
}
"""Role → its titles, in lower case and with letters and digits only.

The last three are never taken over. `service` and `network` are about a subnet. `aside` is about a holder, and can be a
secret that must not become its name.
"""
SECRET = re.compile(
    r"passw|passphrase|kennwort|secret|token|credential|community|zugang|\b(pass|pwd?|psk|pin|keys?|login|auth)\b|apikey",
    re.IGNORECASE,
)
"""Anywhere in a title, this makes its column `aside`."""
SEVERAL = re.compile(r"[/&,+]| (?:or|and|oder|und) ")


def key_of(title: str) -> str:
    return re.sub(r"\(.*\)|[\W_]", "", title[:200].casefold())


@lru_cache(maxsize=4096)
def meanings_of(title: str) -> Mapping[str, str]:
    """Return the roles that a title can tell, each with its key. "Hostname / IP" has one for each part."""
    if SECRET.search(re.sub(r"(?<=[a-z])(?=[A-Z])|_", " ", title[:200])):
        return {"aside": key_of(title)}
    meanings: dict[str, str] = {}
    for key in filter(None, map(key_of, (title, *SEVERAL.split(title[:200].casefold())))):
        if role := next((role for role, pattern in TITLES.items() if re.fullmatch(pattern, key)), ""):
            meanings.setdefault(role, key)
    return meanings


def role_of(title: str) -> str:
    return next(iter(meanings_of(title)), "")
