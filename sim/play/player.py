"""Plays a deployment from its beginning to its end."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from sim.checkers import Violation
from sim.play.containers import Containers
from sim.play.deployment import Deployment
from sim.play.operator import Operator
from sim.play.outcome import Outcome, Phase, Sample, Side
from sim.play.site import AGREE_MS_MAX, LOOK_MS, Site

SAMPLES = 240


def play(deployment: Deployment, seed: int, passed: Callable[[int], object] = lambda ms: None) -> Outcome:
    """Equal arguments give equal outcomes. `passed` is called with each stretch of simulated time.

    Raises RingIpamError if the hosts refuse the address plan.
    """
    site = Site(deployment.roster, deployment.hosts, deployment.founders, deployment.iprange, deployment.plan, seed)
    phases = _phases(deployment)
    containers = Containers(site, deployment, phases)
    operator = Operator(site, containers, deployment.events, deployment.duration_ms)
    containers.begin()  # last, so that an event comes before a start of the same millisecond
    samples, violation = [_sample(site, deployment, containers)], None
    try:
        for number in range(1, SAMPLES + 1):
            if step_ms := deployment.duration_ms * number // SAMPLES - site.now_ms:
                site.world.run_for(step_ms)
                samples.append(_sample(site, deployment, containers))
                passed(step_ms)
        # The last starts get their answers, and the last events their time to heal.
        site.world.run_until(lambda: not containers.waiting, deployment.timeout_ms + AGREE_MS_MAX, LOOK_MS)
        site.world.run_until(lambda: not operator.unhealed, AGREE_MS_MAX, LOOK_MS)
    except Violation as error:
        violation = error.text.partition(" ms: ")[2]
    samples[-1].refused = dict(Counter(samples[-1].refused) + Counter(_sample(site, deployment, containers).refused))
    played_ms = site.now_ms if violation else deployment.duration_ms
    sides = [side for phase in phases for side in phase.sides]
    counts = {key: sum(getattr(side, key) for side in sides) for key in ("served", "delayed", "refused")}
    return Outcome(
        iprange=deployment.iprange,
        hosts=len(deployment.hosts),
        founders=deployment.founders,
        equal_shares=deployment.founders == len(deployment.hosts) > 1,
        seed=seed,
        played_ms=played_ms,
        violation=violation,
        served=counts["served"],
        delayed=counts["delayed"],
        refused=counts["refused"],
        most_containers=containers.most,
        phases=[phase for phase in phases if phase.from_ms <= played_ms],
        ran_dry_ms=dict(sorted(containers.ran_dry_ms.items(), key=lambda one: one[1])),
        refusals=list(containers.refusals.values()),
        healings=operator.healings,
        expect=dict(deployment.expect),
        unmet=[key for key, most in deployment.expect.items() if counts[key] > most],
        samples=samples,
    )


def _phases(deployment: Deployment) -> list[Phase]:
    phases = []
    for period in deployment.periods():
        is_whole = len(period.sides) == 1
        sides = [Side("all" if is_whole else deployment.roster.describe(hosts), hosts) for hosts in period.sides]
        phases.append(Phase(period.from_ms, period.until_ms, period.title, sides))
    return phases


def _sample(site: Site, deployment: Deployment, containers: Containers) -> Sample:
    """Count the free addresses, and take the refusals since the last sample."""
    sample = Sample(site.now_ms, {}, {})
    for host, group in deployment.roster.group_of.items():
        name = group or host
        free = site.free(host, deployment.loads[host].pool) if host in site.world.hosts else 0
        sample.free[name] = sample.free.get(name, 0) + free
        if refused := containers.refused.pop(host, 0):
            sample.refused[name] = sample.refused.get(name, 0) + refused
    return sample
