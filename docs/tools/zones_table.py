"""Writes the table in docs/networks.md of who reaches and finds whom, from the two functions that decide it."""

from pathlib import Path

from ringipam.model.zones import HOST, MASQUERADED, Kind, Named, Zone, find, may_reach

PAGE = Path(__file__).parents[1] / "networks.md"
COMMAND = ".venv/bin/python docs/tools/zones_table.py"
MARK = f"<!-- `{COMMAND}` writes this table. -->\n\n"

POD = Zone(Kind.INSIDE)
OUTSIDE = Zone(Kind.OUTSIDE, is_foreign=True)
WEB = Zone(Kind.INSIDE, project="web", is_of_engine=True)
ACME = Zone(Kind.INSIDE, tenant="acme")
STAGING = Zone(Kind.INSIDE, network="staging")

SOURCES = {
    "a host, or a rootless container": HOST,
    'a pod, or a guest with `reach="hosts"`': POD,
    "any other guest": POD.of_closed_guest(),
    "the project `web`": WEB,
    "the tenant `acme`": ACME,
    "the network `staging`": STAGING,
    "a container or VM behind a host's NAT, as on an ordinary Docker network": MASQUERADED,
    "a machine outside the ranges": OUTSIDE,
}
TARGETS = {
    "pod, guest": POD,
    "`web`": WEB,
    "another project": WEB._replace(project="shop"),
    "`acme`": ACME,
    "another tenant": ACME._replace(tenant="globex"),
    "`staging`": STAGING,
    "another network": STAGING._replace(network="prod"),
    "machine, device, virtual address": Zone(Kind.OUTSIDE),
}


def current() -> str:
    """Return the page with a new table."""
    before, mark, rest = PAGE.read_text().partition(MARK)
    if not mark:
        raise ValueError(f"{PAGE} lacks the line {MARK.strip()}")
    _, _, after = rest.partition("\n\n")
    return f"{before}{MARK}{_table()}\n\n{after}"


def _table() -> str:
    lines = [_line("from ↓ to →", *TARGETS), "|---" * (len(TARGETS) + 1) + "|"]
    for title, source in SOURCES.items():
        lines.append(_line(title, *(_cell(source, target) for target in TARGETS.values())))
    return "\n".join(lines)


def _line(*cells: str) -> str:
    return f"| {' | '.join(cells)} |"


def _cell(source: Zone, target: Zone) -> str:
    """Raises ValueError for an outcome that the page does not explain."""
    record = Named(target, "db", is_lasting=target.kind is Kind.OUTSIDE)
    finds_name = bool(find([source], [record]))
    finds_alias = bool(find([source], [record._replace(is_alias=True)]))
    finds_in_network = bool(target.network and find([source], [record], target.network))
    match bool(may_reach(source, target)), finds_name, finds_alias, finds_in_network:
        case True, True, True, _:
            return "yes"
        case True, True, False, _:
            return "yes¹"
        case True, False, False, True:
            return "yes²"
        case False, False, False, False:
            return "no"
    raise ValueError(f"{source} does not find what it reaches of {target}")


if __name__ == "__main__":
    PAGE.write_text(current())
