"""Which members need no seal, during an upgrade and after a restart."""

from math import inf

from ringipam.features.networks.trust import GRACE_S, UNSEALED_PROJECTS, Former, Trust, seals
from ringipam.model.address import parse_address

OF_RELEASE_BEFORE = 'chain networks {\nip saddr { 192.168.77.1, 192.168.77.2 } accept comment "hosts"\n}'
OF_THIS_RELEASE = 'ip ttl >= 255 ip saddr 192.168.77.2 accept comment "sealing hosts"\nchain seal {\n}'


def test_only_the_release_before_does_not_seal() -> None:
    assert [seals(release) for release in ("0.7.0", "0.8.0", "0.70.0", "0+checkout")] == [False, True, True, True]


def test_an_upgraded_host_has_time_to_write_its_seal() -> None:
    trust = Trust()
    assert trust.unsealing({"old": False, "new": True}, (), 0) == {"old"}
    assert trust.ends_s == inf

    assert trust.unsealing({"old": True, "new": True}, (), 100) == {"old"}
    assert trust.ends_s == 100 + GRACE_S
    assert trust.unsealing({"old": True, "new": True}, (), trust.ends_s) == set()
    assert trust.ends_s == inf


def test_a_host_that_was_just_upgraded_trusts_the_silent_hosts_and_briefly_all() -> None:
    trust = Trust(Former.read(OF_RELEASE_BEFORE))

    assert trust.unsealing({"new": True}, ["silent"], 0) == {"new", "silent"}
    assert trust.unsealing({"new": True}, ["silent"], 100) == {"silent"}
    assert parse_address("192.168.77.2") in trust.former.trusted


def test_after_a_restart_a_silent_host_still_needs_its_seal() -> None:
    trust = Trust(Former.read(OF_THIS_RELEASE))

    assert trust.unsealing({}, ["silent"], 0) == set()
    assert trust.former == Former(set(), {parse_address("192.168.77.2")})
    trust.unsealing({"silent": True}, (), 1)
    assert trust.former == Former()


def test_the_trust_in_a_host_without_a_filter_outlasts_a_restart_but_gives_no_other_host_a_grace() -> None:
    trust = Trust(Former.read(f'accept comment "{UNSEALED_PROJECTS}"\n{OF_THIS_RELEASE}'))

    assert trust.unsealing({}, ["bare", "sealing"], 0) == {"bare", "sealing"}
    assert trust.unsealing({"sealing": True}, ["bare"], 1) == {"bare"}
