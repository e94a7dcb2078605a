"""A table of nftables that belongs to the daemon. It is replaced as a whole, and outlasts the daemon."""

from contextlib import suppress

from ringipam.kernel.filter.nftables import MARK, own_tables
from ringipam.kernel.programs import output_of


class OwnTable:
    def __init__(self, name: str) -> None:
        self._name = name
        self._content: str | None = None
        """None until the first call: the table may be there from an earlier run."""
        self._listed: str | None = None
        """How `nft` has shown the content."""

    def keep(self, content: str) -> None:
        """Write the table, unless it is as it was written. "" deletes it. Blocks, and raises OSError."""
        if content == self._content and (not content or (self._listed and self.listed() == self._listed)):
            return
        table = f"table inet {self._name}"
        if content or self._name in own_tables():
            new = f"{table} {{\n{content}\n}}\n" if content else ""
            output_of("nft", "--file", "-", text=f"add {table}\ndelete {table}\n{new}")  # in one transaction
        self._content, self._listed = content, self.listed() if content else None

    def listed(self, *options: str) -> str | None:
        """Return how `nft` shows the table, or None if it is not there. Blocks."""
        with suppress(OSError):
            return output_of("nft", *options, "list", "table", "inet", self._name)
        return None


def is_accepted(content: str) -> bool:
    """Return whether this process could write such a table. It changes nothing."""
    with suppress(OSError):
        output_of("nft", "--check", "--file", "-", text=f"table inet {MARK}check {{\n{content}\n}}\n")
        return True
    return False
