"""The names of the package, which it loads when one is used."""

# The code is in sim/. A wheel has that folder as ringipam_sim/_sim (hatch_build.py).
from ringipam_sim.cluster import Cluster
from ringipam_sim.host import Host
from sim.checkers import Violation

__all__ = ["Cluster", "Host", "Violation"]
