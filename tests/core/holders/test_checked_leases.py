"""An ADD gets only a lease whose former namespace it has checked (S39)."""

import pytest
from support.holders import leased
from support.solo import Solo

from ringipam.api.leases import Allocate
from ringipam.errors import NotReadyError
from ringipam.model.attachment import BOOT, NETNS_ID


@pytest.mark.parametrize("label", [BOOT, NETNS_ID])
def test_s39_a_lease_that_has_got_other_labels_from_a_replica_is_checked_again(label: str) -> None:
    solo = Solo()
    lease = leased(solo.answer(Allocate("web", None, 1_000, labels={BOOT: "new", NETNS_ID: "new"})))
    on_old_disk = lease.changed({label: "old"})

    solo.refusal(Allocate("web", None, 1_000, checked=(on_old_disk,)), NotReadyError)
    assert leased(solo.answer(Allocate("web", None, 1_000, checked=(lease,)))).at == lease.at
