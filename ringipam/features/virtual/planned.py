"""Tells the daemon the groups of the address plan, without waiting for other changes of the plan to be stored."""

from typing import override

from ringipam.core.part import Part, Verbs
from ringipam.core.state import State
from ringipam.features.virtual.requests import GroupsOfPlan, ReadGroups
from ringipam.model.plan import GROUP_PREFIX, read_documents


class PlannedGroups(Part):
    def __init__(self, state: State) -> None:
        super().__init__(state)
        self._answer = GroupsOfPlan(version=b"", groups={})

    @override
    def verbs(self) -> Verbs:
        return {ReadGroups: self._read}

    def _read(self, request: int, _: ReadGroups) -> None:
        if (version := self.shared.hash_of((GROUP_PREFIX,))) != self._answer.version:
            self._answer = GroupsOfPlan(version, read_documents(self.shared.live(GROUP_PREFIX)).group)
        self.effects.reply_passing(request, self._answer)
