"""Mutants of the rules that keep leased names unique. Unit tests catch them (`sim mutants --check`)."""

from ringipam.core.leases.surveys import Surveys
from ringipam.features.names.changes import Changes
from ringipam.features.names.leasing import Leasing
from ringipam.features.names.sets import read_set
from sim.mutation import Edit, caught_by_tests

RULE = "leased names"

TESTED = (
    caught_by_tests(
        RULE,
        "set-without-silent-hosts",
        "A set of names is changed although members do not answer.",
        Edit(Changes._confirmed, "elif unconfirmed.silent or unconfirmed.older:", "elif False:"),
    ),
    caught_by_tests(
        RULE,
        "set-beside-other-sets",
        "A set of names is changed although a member has other sets.",
        Edit(Changes._confirmed, "unconfirmed.changed + unconfirmed.different", "()"),
    ),
    caught_by_tests(
        RULE,
        "patterns-may-overlap",
        "Two sets can have the same name.",
        Edit(Changes._check_room, "new.pattern.common_name(other.pattern)", '""'),
    ),
    caught_by_tests(
        RULE,
        "only-active-sets-count",
        "A new set may overlap a set that is proposed or closed.",
        Edit(
            Changes._check_room,
            "if name_set.name != new.name",
            'if name_set.name != new.name and name_set.state == "active"',
        ),
    ),
    caught_by_tests(
        RULE,
        "closed-set-is-activated",
        "A closed set becomes active in one step, while another host may delete it.",
        Edit(Changes._added, 'elif current.state == "closed":', "elif False:"),
    ),
    caught_by_tests(
        RULE,
        "lost-activation-is-forgotten",
        "A set whose activation has lost against a removal counts as never used.",
        Edit(read_set, "return replace(in_effect, was_active=True)", "pass"),
    ),
    caught_by_tests(
        RULE,
        "held-names-are-removed",
        "A set is deleted without asking who holds its names.",
        Edit(Changes._survey, "if not name_set.was_active:", "if True:"),
    ),
    caught_by_tests(
        RULE,
        "closed-set-is-not-surveyed",
        "The members are asked for holders only before the set is closed.",
        Edit(Changes._survey, "if not name_set.was_active:", 'if name_set.state != "active":'),
    ),
    caught_by_tests(
        RULE,
        "names-of-users-are-overlooked",
        "Only the removing host looks for lasting leases.",
        Edit(
            Surveys._surveyed,
            "for lease in answer.leases}",
            'for lease in answer.leases if answer is own or lease.class_ != "user"}',
        ),
    ),
    caught_by_tests(
        RULE,
        "unknown-members-hold-no-names",
        "A set is deleted although another host knows a further member.",
        Edit(Surveys._surveyed, "(*silent, *differing)", "silent"),
    ),
    caught_by_tests(
        RULE,
        "old-survey-counts",
        "A removal goes on although the set has changed during its question.",
        Edit(Changes._surveyed, "self.shared.hash_of((NAME_SETS.prefix,)) != confirmed", "False"),
    ),
    caught_by_tests(
        RULE,
        "name-of-a-removed-set-is-told",
        "A request that has waited gets its name although the set was removed.",
        Edit(Leasing._name, "self._catalogue.sets.get(verb.set.name)", "verb.set"),
    ),
)
