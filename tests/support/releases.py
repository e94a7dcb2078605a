"""Leaves a test of a release out if today's code lacks a feature which that release has added."""

from collections.abc import Iterable

import pytest

OF_0_4 = ("podman", "dns", "pods", "nodes", "retiring", "tenants", "names")
OF_0_6 = (*OF_0_4, "networks", "guests")
ADDED = {"aa07e0e": OF_0_4, "f61d392": (*OF_0_4, "networks"), "b628850": OF_0_6, "fcde781": (*OF_0_6, "sources")}


def with_features(commits: Iterable[str]) -> list[object]:
    """The commits as parameters of a test, each marked with the features that it has added."""
    return [pytest.param(commit, marks=pytest.mark.feature(*ADDED.get(commit, ()))) for commit in commits]
