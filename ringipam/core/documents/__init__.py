"""The documents that all hosts share: their kinds, their versions, who has them, and when a deletion is forgotten.

Principle: doubt blocks. A deletion stays until no member can bring back what it replaces. Begin with kinds.py.
"""
