"""Mutants of `core/recovery`: replicas, and the leases of a lost disk."""

from ringipam.core.recovery.answers import HeldAnswers
from ringipam.core.recovery.claims_after_reboot import ClaimsAfterReboot
from ringipam.core.recovery.recovery import Recovery
from ringipam.core.recovery.replica_merge import ReplicaMerge
from ringipam.core.recovery.replication import Replication
from sim.mutation import Edit, Mutant, Shown, caught_by_tests, one_user

MUTANTS = (
    one_user(
        "S41",
        "claims-end-with-the-old-peer",
        7,
        "A host that has lost its data and was rebooted does not get its claims and blocks back with the removal.",
        Edit(ClaimsAfterReboot._begin, "self.table.begin(lease)", "pass"),
    ),
    Mutant(
        "replica-replaces-later-leases",
        "S27",
        "A host with an old disk drops the leases that it has made before it knew that.",
        ("RecoveryKeepsWhatWasTold",),
        (Edit(ReplicaMerge.restorable, " or lease.lease > latest", ""),),
        shown=Shown(130, seconds=80),
        features=True,
    ),
    Mutant(
        "twin-taken-for-a-former-self",
        "S35",
        "A host that has lost data takes over the leases of its twin, which is running.",
        ("RecoverySparesTheLiving",),
        (Edit(ReplicaMerge.may_be_running, " or self._may_run_elsewhere(found, linked)", ""),),
        shown=Shown(361, seconds=80),
        features=True,
    ),
)

TESTED = (
    caught_by_tests(
        "S41",
        "claims-of-an-older-replica",
        "An older replica brings back a claim that was released.",
        Edit(ClaimsAfterReboot.is_newer, "commit > progress.commit", "commit"),
    ),
    caught_by_tests(
        "S41",
        "partial-replica-ends-claims",
        "A replica that was catching up ends the claims that it lacks.",
        Edit(ClaimsAfterReboot.note, "if is_partial or read.reached", "if read.reached"),
    ),
    caught_by_tests(
        "S41",
        "claim-stays-a-container",
        "An address that was claimed after a snapshot ends like that of a container.",
        Edit(ClaimsAfterReboot._keep_claimed, "class_=STATIC, ", ""),
    ),
    caught_by_tests(
        "S41",
        "repeated-block-displaces-claims",
        "A block that an old disk has leased again excludes the claims in it.",
        Edit(ClaimsAfterReboot._keep_claimed, "first_number(own) > first_number(lease)", "False"),
    ),
    caught_by_tests(
        "S41",
        "named-claim-is-not-stored",
        "A host that restarts during a removal drops a claim whose address another host has named too.",
        Edit(ClaimsAfterReboot._store, "read.reached, read.wanted", "read.reached"),
    ),
    caught_by_tests(
        "S41",
        "aborted-removal-forgets-replicas",
        "After an aborted removal, a host takes an older replica for the newest.",
        Edit(ClaimsAfterReboot.restore, "not left and self.members.gone(peer)", "not left"),
    ),
    caught_by_tests(
        "S27",
        "late-replicas-are-not-fetched",
        "A member that was out of reach after a loss of data is never asked for its replica.",
        Edit(Recovery._note_search, "tuple(heard)", "tuple(self.members.others())"),
    ),
    caught_by_tests(
        "S27",
        "later-peer-knew-all",
        "The replica of a later peer replaces leases of an old disk that it never had.",
        Edit(Recovery._fetched, "self._rules.unknown_to(peer, leases, has_rebooted=has_rebooted)", "set()"),
    ),
    caught_by_tests(
        "S27",
        "restores-from-anywhere",
        "A host takes over the leases of a host with its name on another machine.",
        Edit(ReplicaMerge.is_of_this_boot, " and replica.machine == self.settings.boot_id", ""),
    ),
    caught_by_tests(
        "S27",
        "older-replica-comes-late",
        "A late replica adds its leases although a newer one was fetched before.",
        Edit(ReplicaMerge.counts_late, " and max(replica.commit, reached) > commit", ""),
    ),
    caught_by_tests(
        "S27",
        "restores-what-others-own",
        "A host takes over a lease whose address its former peer had granted to another host.",
        Edit(ReplicaMerge.restorable, "return not was_granted and ", "return "),
    ),
    caught_by_tests(
        "S27",
        "old-grant-proves-a-release",
        "A host drops a lease of a late replica, as its old disk has granted the address.",
        Edit(ReplicaMerge.restorable, "was_granted &= not (is_late and was_old)", "pass"),
    ),
    caught_by_tests(
        "S27",
        "ended-lease-replaces-a-later-one",
        "After the clock was set back, a lease counts as older than one that has ended before it.",
        Edit(ReplicaMerge.is_missing, " if other.lease not in copied", ""),
    ),
    caught_by_tests(
        "S27",
        "leases-in-conflict-are-not-restored",
        "Recovery leaves out every lease whose address another host owns.",
        Edit(ReplicaMerge.restorable, "claim.writer == peer or only_grants", "True"),
    ),
    caught_by_tests(
        "S27",
        "older-replica-replaces-the-disk",
        "A host with an old disk drops its leases that an even older replica lacks.",
        Edit(ReplicaMerge.replaces_disk, "peer != self.me or replica.commit > self.history.commits.at_start", "True"),
    ),
    caught_by_tests(
        "S27",
        "replica-of-a-clone-replaces-leases",
        "A host drops the leases of its running containers, as the replica that its clone has written lacks them.",
        Edit(ReplicaMerge.restorable, " or self.history.was_current", ""),
    ),
    caught_by_tests(
        "S27",
        "user-proves-a-release",
        "Recovery drops the lease of a container, as the old disk has given its address to a user.",
        Edit(ReplicaMerge.restorable, " or not was_old", " or True"),
    ),
    caught_by_tests(
        "S27",
        "old-data-replaces-replicas",
        "A host with an old disk copies its leases over the newer ones.",
        Edit(Replication._continue, "if self._may_have_newer(peer):", "if False:"),
    ),
    caught_by_tests(
        "S27",
        "partial-replica-counts-as-whole",
        "A replica that was catching up hides the leases of others, or is passed over.",
        Edit(Replication.update, "message.leases and not message.current", "False"),
    ),
    caught_by_tests(
        "S27",
        "answer-outruns-gossip",
        "A gateway from an old replica is used before a member's news of its next holder arrives.",
        Edit(Replication.find, "tell_ahead(self, asker, message)", "pass"),
    ),
    caught_by_tests(
        "S27",
        "replica-changed-unheard",
        "A host overwrites the replica of a member that has not confirmed its data.",
        Edit(Replication._may_have_newer, " or peer not in self.history.heard", ""),
    ),
    caught_by_tests(
        "S27",
        "replica-dropped-unheard",
        "A host has the replica of a member deleted that has not confirmed its data.",
        Edit(Replication._choose_replica_hosts, "if not self._may_have_newer(peer):", "if True:"),
    ),
    caught_by_tests(
        "S27",
        "ended-leases-stay-copied",
        "A lease that was just copied ends, and its holders are not told.",
        Edit(Replication._continue, "self.leases.changed[number] = False", "pass"),
    ),
    caught_by_tests(
        "S27",
        "claims-wait-for-their-copy",
        "A claimed address is copied as late as that of a container, although its user outlasts a reboot.",
        Edit(Replication.note_changes, "elif is_urgent:", "elif False:"),
    ),
    caught_by_tests(
        "S27",
        "copies-not-compared",
        "After a start or a cut, replicas are taken to be complete.",
        Edit(Replication._continue, "if not copy.changed and copy.compared is not None:", "if False:"),
        Edit(Replication._continue, "copy.dated = copy.compared is None", "copy.compared, copy.dated = None, True"),
    ),
    caught_by_tests(
        "S45",
        "replica-deleted-between-rounds",
        "The first round of a removal deletes the replicas.",
        Edit(Replication._delete_departed, "if peer not in self.possession.ring.owners():", "if True:"),
    ),
    caught_by_tests(
        "S45",
        "claims-answered-before-their-copy",
        "A claim is answered before any replica has it.",
        Edit(HeldAnswers.hold, "if wait_ms <= 0:", "if True:"),
    ),
    caught_by_tests(
        "S45",
        "repeated-claim-answered-at-once",
        "A repeated claim is answered while its lease is still on its way to the replicas.",
        Edit(Replication._is_copied, " and number not in copy.sent", ""),
    ),
    caught_by_tests(
        "S45",
        "released-claim-is-told",
        "A claim that has waited for its copy is answered with a lease that has ended.",
        Edit(HeldAnswers._outcome, "in leases_of(held.answer):", "in ():"),
    ),
    caught_by_tests(
        "S45",
        "replicas-forget-a-leavers-claims",
        "The replicas drop the claims of a leaving host before any member has the lasting leases.",
        Edit(Replication._continue, " or self._hands_over()", ""),
    ),
)
