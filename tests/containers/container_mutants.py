"""Variants of the integrations, each without one rule that protects running containers. The model must catch them all.

PYTHONPATH=. python tests/containers/container_mutants.py [NAME…]
"""

import sys

from container_model import Violation, run

from ringipam.core.holders.release_rules import orphaned
from ringipam.runtimes.cni import plugin
from ringipam.runtimes.cni.attachments import Attachments
from ringipam.runtimes.cni.plugin import Plugin
from ringipam.runtimes.cni.reaper import Reaper
from ringipam.runtimes.docker.reconciler import Reconciler
from ringipam.runtimes.watch.watcher import Watcher, _Watch
from sim.mutation import Edit, Mutant, Shown, edited

SEEDS = range(400)
RULE = ("the rule",)

MUTANTS = (
    Mutant(
        "gc-trusts-its-list",
        "docs/cni.md, GC",
        "GC frees what is not listed, though its network namespace is there.",
        RULE,
        (
            Edit(Plugin._collect, "await self._leases.without_container(unlisted)", "unlisted"),
            Edit(Plugin._collect, "await self._leases.without_container(unchanged)", "unchanged"),
        ),
        Shown(0),
    ),
    Mutant(
        "late-del",
        "docs/cni.md, DEL",
        "A DEL of a container's former life frees what it has got since.",
        RULE,
        (Edit(Plugin._delete, "if not self._is_of_a_later_add(lease, call)", ""),),
        Shown(93),
    ),
    Mutant(
        "add-before-tombstones",
        "docs/cni.md, tombstones",
        "An ADD does not wait until the releases that were left as files are carried out.",
        RULE,
        (Edit(Plugin._try_add, "if not self.tombstones.empty:", "if False:"),),
        Shown(391),
    ),
    Mutant(
        "add-of-a-running-container",
        "docs/cni.md, error 101",
        "A second ADD for a container that runs succeeds, so that `ptp` fails and calls DEL.",
        RULE,
        (Edit(plugin._check_unattached, "if str(lease.address) in call.addresses:", "if False:"),),
        Shown(0),
    ),
    Mutant(
        "reaper-trusts-the-path",
        "cni/reaper.py (b)",
        "A namespace that is not at its path counts as gone, whoever is in it.",
        RULE,
        (Edit(Attachments._without_container, "if namespace not in in_use - {own}", ""),),
        Shown(10),
    ),
    Mutant(
        "restart-taken-for-a-reboot",
        "cni/reaper.py (a)",
        "Leases of this boot are freed some minutes after a start of the daemon, like those of earlier boots.",
        RULE,
        (Edit(Reaper._is_of_earlier_boot, 'self._leases.boot not in ("", lease.labels[BOOT])', "True"),),
        Shown(10),
    ),
    Mutant(
        "reconciler-without-grace",
        "docs/docker.md, reconciliation",
        "What Docker does not list is freed at once, so also what it is about to start.",
        RULE,
        (Edit(Reconciler._release_forgotten, "self._abandoned.update(unknown, GRACE_S)", "unknown"),),
        Shown(2),
    ),
    Mutant(
        "reconciler-trusts-any-engine",
        "docs/docker.md, options",
        "After Docker restarted, another engine that answers in its place frees what its containers run with.",
        RULE,
        (
            Edit(Reconciler.compare, "[] if self.other_engine_notice else unknown", "unknown"),
            Edit(Reconciler.compare, "unknown if its_own else []", "unknown"),
        ),
        Shown(45),
    ),
    Mutant(
        "reconciler-trusts-empty-data",
        "docs/docker.md, options",
        "Docker starts without its data, and its networks count as removed.",
        RULE,
        (Edit(Reconciler._recognise, "engine = snapshot.engine", "engine = Identity(snapshot.engine.root)"),),
        Shown(45),
    ),
    Mutant(
        "watcher-trusts-empty-data",
        "docs/watcher.md",
        "Docker starts without its data, and its containers count as removed.",
        RULE,
        (Edit(_Watch._look, "held - away", "held"),),
        Shown(29),
    ),
    Mutant(
        "watcher-trusts-one-look",
        "docs/watcher.md",
        "A container that is missing in one list counts as removed.",
        RULE,
        (Edit(_Watch._look, "if await self._state(container) is None:", "if True:"),),
        Shown(25),
    ),
    Mutant(
        "watcher-without-grace",
        "docs/watcher.md",
        "A container that stops loses its address at once.",
        RULE,
        (
            Edit(_Watch._begin_grace, "+ GRACE_S", ""),
            Edit(_Watch._end_grace, "time.time() - state.ended_s < GRACE_S - CLOCKS_DIFFER_S", "False"),
        ),
        Shown(1),
    ),
    Mutant(
        "watcher-forgets-who-asked",
        "docs/watcher.md",
        "The grace of a stopped container goes on after it was allocated for again.",
        RULE,
        (Edit(Watcher._mark, "watch.asked(holder)", "pass"),),
        Shown(19),
    ),
    Mutant(
        "watcher-misses-a-restart",
        "docs/watcher.md",
        "A container that ran again unnoticed is taken for one that was stopped all the time.",
        RULE,
        (Edit(_Watch._end_grace, "time.time() - state.ended_s < GRACE_S - CLOCKS_DIFFER_S", "False"),),
        Shown(183),
    ),
    Mutant(
        "reconcile-frees-the-young",
        "docs/integrating.md, reconcile",
        "`reconcile` frees what was leased after its list was made.",
        RULE,
        (Edit(orphaned, "lease.since.timestamp() * 1000 <= made_ms", "True"),),
        Shown(50),
    ),
    Mutant(
        "reconcile-frees-what-others-look-after",
        "docs/integrating.md, reconcile",
        "`reconcile` frees leases of CNI and Docker, which its list does not name.",
        RULE,
        (Edit(orphaned, "and not lease.via", ""),),
        Shown(5),
    ),
)


def hunt(mutant: Mutant, seeds: range) -> tuple[int, str] | None:
    """Return the first seed that reveals the mutant, with the model's message. Returns None if no seed does."""
    with edited(mutant.edits):
        for seed in seeds:
            try:
                run(seed)
            except Violation as violation:
                return seed, str(violation)
    return None


if __name__ == "__main__":
    for mutant in MUTANTS:
        if mutant.name in (sys.argv[1:] or mutant.name):
            print(f"{mutant.name}: {hunt(mutant, SEEDS) or 'NOT CAUGHT'}", flush=True)
