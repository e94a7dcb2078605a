"""Collects what keeps a host from being uninstalled, so that the operator learns all of it in one run."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from ringipam import Client
from ringipam.core.holders.release_rules import check_not_lent
from ringipam.core.rounds.leaving import check_no_holders
from ringipam.errors import RequestError
from ringipam.model.lease import BLOCK, LASTING, SETUP, Lease, outlives_host, with_helpers


class Obstacles:
    def __init__(self) -> None:
        self._certain: list[str] = []
        self._likely: list[str] = []
        """These may pass while `leave` waits. So they refuse nothing, and are only named beside the others."""

    def add(self, text: str) -> None:
        self._certain.append(text)

    def look_for_blocks(self, leases: Sequence[Lease]) -> None:
        with self._collecting():
            check_not_lent(leases)

    def look_before_leaving(self, daemon: Client, *, drop_leases: bool) -> None:
        """`leave` checks all this again, and names only the first obstacle."""
        if not drop_leases:
            held = [lease for lease in with_helpers(daemon.leases()) if _must_be_released(lease)]
            with self._collecting():
                check_no_holders(held, daemon.status()["peer"]["name"])
        if daemon.conflicts()["conflicts"]:
            self._likely.append("addresses are in doubt: see `ringipam conflicts`, and resolve them")
        if down := [peer["name"] for peer in daemon.peers()["peers"] if peer["state"] == "dead"]:
            self._likely.append(
                f"every member must agree, but {', '.join(down)} cannot be reached: see `ringipam peers`, or give"
                " --no-leave"
            )

    def check(self) -> None:
        """Raise a RequestError that names all obstacles, if one of them is certain."""
        if not self._certain:
            return
        texts = [*self._certain, *self._likely]
        if len(texts) == 1:
            raise RequestError(texts[0])
        numbered = " ".join(f"({number}) {text}." for number, text in enumerate(texts, 1))
        raise RequestError(f"nothing was removed, as {len(texts)} things are in the way: {numbered}")

    @contextmanager
    def _collecting(self) -> Iterator[None]:
        try:
            yield
        except RequestError as error:
            self.add(error.message)


def _must_be_released(lease: Lease) -> bool:
    """`uninstall` releases the first address, the ring keeps claims, and a lent block has its own advice."""
    is_kept = lease.class_ in LASTING or (lease.class_ != BLOCK and outlives_host(lease))
    return not (lease.id == SETUP or is_kept or lease.returned_by)
