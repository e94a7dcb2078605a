"""Measures a sparse mesh, in which each host can be linked only with its neighbours."""

from collections.abc import Mapping, Sequence


def diameter(hosts: Sequence[str], linked: Mapping[str, Sequence[str]]) -> int:
    """The number of hops between the two hosts farthest apart; 0 if the mesh is split.

    A host that `linked` lacks has all hosts as its neighbours.
    """
    if not linked:
        return 1
    names = dict.fromkeys(hosts)
    longest = 1
    for name in names:
        reached = {name}
        edge = [name]
        far = 0
        while True:
            neighbours = [other for at in edge for other in linked.get(at, names)]
            edge = [other for other in neighbours if other in names and other not in reached]
            if not edge:
                break
            reached.update(edge)
            far += 1
        if len(reached) < len(names):
            return 0
        longest = max(longest, far)
    return longest
