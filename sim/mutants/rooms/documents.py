"""Mutants of `core/documents`: shared documents, and how deletions are forgotten."""

from ringipam.core.documents.floor import Floor, remaining_at
from ringipam.core.documents.forgetting import Forgetting
from ringipam.core.documents.pages import Batches
from ringipam.core.documents.shared import SharedDocuments
from sim.mutation import Edit, caught_by_tests

TESTED = (
    caught_by_tests(
        "S40",
        "pages-are-learned-one-by-one",
        "A host uses the first page of a large plan, although the other pages have not arrived.",
        Edit(Batches.complete, "if message.page is None:", "if True:"),
    ),
    caught_by_tests(
        "design, shared documents",
        "last-message-wins",
        "The version that arrives last is in effect, so hosts disagree.",
        Edit(SharedDocuments._add, "sorted([*left, new], key=_rank, reverse=True)", "[new, *left]"),
    ),
    caught_by_tests(
        "design, shared documents",
        "conflicts-are-hidden",
        "Of two changes that were made at the same time, one disappears without a word.",
        Edit(SharedDocuments._add, "[:VERSIONS_MAX]", "[:1]"),
    ),
    caught_by_tests(
        "S48",
        "late-version-returns",
        "A host takes a version below its floor for news.",
        Edit(Floor.is_forgotten, "if not self.number or", "if True or"),
    ),
    caught_by_tests(
        "S48",
        "writes-below-its-promise",
        "A new version gets a number that the floor covers.",
        Edit(Floor.least_number, "self.promised + 1", "1"),
    ),
    caught_by_tests(
        "S48",
        "loser-outlasts-the-deletion",
        "A change that has lost against a deletion takes effect when the deletion is forgotten.",
        Edit(remaining_at, "versions[:index]", "versions[:index] + versions[index + 1 :]"),
    ),
    caught_by_tests(
        "S48",
        "forgets-without-a-silent-member",
        "The floor rises although a member has not answered.",
        Edit(Forgetting._begin, "obstacle := self._obstacle()", "obstacle := None"),
        Edit(Forgetting._collected, "if silent:", "if False:"),
        Edit(Forgetting._collected, "answer is None or", "answer and"),
    ),
    caught_by_tests(
        "S48",
        "forgets-without-comparing",
        "The floor rises although the members have different versions.",
        Edit(Forgetting._state, "if floor else", "if False else"),
    ),
    caught_by_tests(
        "S48",
        "forgets-without-a-newcomer",
        "The floor rises without a member that has joined since the question.",
        Edit(Forgetting._collected, "answer is None or", "answer and"),
    ),
    caught_by_tests(
        "S48",
        "floor-is-taken-on-trust",
        "A newcomer raises its floor before it has all documents.",
        Edit(Forgetting._catch_up, "raised == self._answered", "True"),
    ),
    caught_by_tests(
        "S48",
        "old-disk-keeps-forgotten-pools",
        "Nobody tells a host with an old disk that its pools were deleted.",
        Edit(SharedDocuments.deletions_for, "found.append(deletion_of(version))", "pass"),
    ),
)
