"""The checkers, one property in each file. They see every step of every host and raise `Violation`.

Each folder is named after the room of the core whose promises it checks. The files beside this one serve all checkers.
"""

from sim.checkers.base import Checker, Violation

__all__ = ["Checker", "Violation"]
