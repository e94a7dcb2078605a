"""Decides where our rules stand among an administrator's: we override defaults, never rules. It does no I/O.

    ip daddr 10.32.0.7 drop      a rule: it decides first
                                 ◀── our place
    log prefix "refused"         it drops nothing, and our packets do not belong in its log
    reject                       a default, like the policy: it drops all that is left

A default can be at the end of a called chain, behind further rules. Then we also stand in that chain. A rule that drops
everything, and that somebody has put in front of ours, is meant for our packets too. A drop behind a return that tests
the target is a rule as well: `ip daddr != 10.32.0.7 return; drop` says the same as the first line above.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from ringipam.kernel.filter.read import Field, Rule, RulesOf, Verdict

HARMLESS = Verdict.NONE, Verdict.ACCEPT

Places = dict[str, int]
"""Chain → how many rules of others come before ours."""


def _is_no_program(_chain: str) -> bool:
    return False


def _returns_by_target(rule: Rule) -> bool:
    return rule.verdict is Verdict.RETURN and any(condition.field is Field.TARGET for condition in rule.conditions)


class Ruleset(NamedTuple):
    rules_of: RulesOf
    present: Mapping[str, int]
    """The places that our rules have now."""
    other_hooks: Sequence[str]
    """The chains in which other packets than forwarded ones begin."""
    is_closed_on_purpose: Callable[[str], bool] = _is_no_program
    """Whether all rules of a chain decide first, even one that drops everything."""

    def places(self, chain: str) -> Places:
        """Return our place in this chain, and in the called chains that have a default."""
        found: Places = {}
        place = 0
        has_chosen_targets = False
        for index, rule in enumerate(self.rules_of(chain)):
            if has_chosen_targets or _returns_by_target(rule):
                has_chosen_targets = True
            elif self._has_a_place_for_us(rule):
                found |= self.places(rule.called)
            elif self._is_default(rule) and index >= self.present.get(chain, 0):
                break
            if rule.verdict not in HARMLESS:
                place = index + 1
        return found | {chain: place}

    def _has_a_place_for_us(self, rule: Rule) -> bool:
        """Return whether a rule passes all packets to a chain of further rules, from which they do not come back."""
        if rule.conditions or not rule.called or self.is_closed_on_purpose(rule.called):
            return False
        if rule.verdict is Verdict.JUMP and not self._drops_the_rest(rule):
            return False
        has_rules = any(inner.conditions or inner.called for inner in self._deciding(rule.called))
        return has_rules and not self._may_guard_the_host(rule.called)

    def _may_guard_the_host(self, chain: str) -> bool:
        """There, our rules would open the host's own ports. A named map can lead to any chain."""
        reached = self._reached_from(self.other_hooks)
        verdicts = (rule.verdict for name in reached for rule in self.rules_of(name))
        return chain in reached or Verdict.UNKNOWN in verdicts

    def _is_default(self, rule: Rule) -> bool:
        if rule.verdict is Verdict.RETURN:
            return not rule.conditions
        return self._drops_the_rest(rule) and not self._hides_rules(rule)

    def _drops_the_rest(self, rule: Rule) -> bool:
        if rule.conditions:
            return False
        if not rule.called or self.is_closed_on_purpose(rule.called):
            return rule.verdict is Verdict.DROP
        for inner in self._deciding(rule.called):
            if self._drops_the_rest(inner):
                return True
            if _returns_by_target(inner) or (not inner.conditions and inner.verdict is not Verdict.JUMP):
                return False
        return False

    def _hides_rules(self, rule: Rule) -> bool:
        """Return whether a called chain may drop some packets by a condition."""
        called = self._reached_from([rule.called]) if rule.called else ()
        inner_rules = (inner for chain in called for inner in self._deciding(chain))
        return any(inner.conditions and inner.verdict not in (Verdict.ACCEPT, Verdict.RETURN) for inner in inner_rules)

    def _deciding(self, chain: str) -> list[Rule]:
        return [rule for rule in self.rules_of(chain) if rule.verdict is not Verdict.NONE]

    def _reached_from(self, chains: Iterable[str]) -> set[str]:
        reached: set[str] = set()
        waiting = list(chains)
        while waiting:
            chain = waiting.pop()
            if chain not in reached:
                reached.add(chain)
                waiting += [rule.called for rule in self.rules_of(chain) if rule.called]
        return reached
