"""Tells the operator what the test of the way to the other hosts has found."""

from ringipam.features.setup.dialogue import Dialogue
from ringipam.model.names import names_text
from ringipam.terminal.paths import Path


def tell(dialogue: Dialogue, paths: list[Path], *, in_tunnels: bool) -> None:
    """Say what was found, in one line for all hosts with the same result."""
    groups: dict[tuple[str, str], list[str]] = {}
    for path in paths:
        groups.setdefault((path.result, path.detail), []).append(path.host)
    for (result, detail), names in groups.items():
        hosts = names_text(names)
        if result == "ok" and in_tunnels:
            dialogue.say(f"encrypted tunnels connect this host with {hosts}")
        elif result == "ok":
            dialogue.say(f"packets with addresses of the cluster pass between this host and {hosts}")
        elif result == "failed":
            dialogue.warn([f"containers of this host will not reach those of {hosts}: {detail}"])
        else:
            dialogue.say(f"the path to containers on {hosts} was not tested: {detail}")
