"""The simulator of ringipam, for your own tests: hosts, a network and a clock in one thread (docs/simulate.md)."""

# The code is in sim/. A wheel has that folder as ringipam_sim/_sim (hatch_build.py).
from sim.checkers import Violation
from sim.play.client import Host
from sim.play.testing import Cluster

__all__ = ["Cluster", "Host", "Violation"]
