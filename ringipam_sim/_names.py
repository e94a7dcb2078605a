"""The names of the package, which it loads when one is used."""

# The code is in sim/. A wheel has that folder as ringipam_sim/_sim (hatch_build.py).
from sim.checkers import Violation
from sim.play.client import Host
from sim.play.testing import Cluster

__all__ = ["Cluster", "Host", "Violation"]
