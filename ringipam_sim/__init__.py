"""The simulator of ringipam, for your own tests: hosts, a network and a clock in one thread (docs/simulate.md)."""

# These are lazy, as `ringipam-sim` cannot take care of Ctrl-C before this file has run.
# The code is in sim/. A wheel has that folder as ringipam_sim/_sim (hatch_build.py).
lazy from ringipam_sim.cluster import Cluster
lazy from ringipam_sim.host import Host
lazy from sim.checkers import Violation

__all__ = ["Cluster", "Host", "Violation"]
