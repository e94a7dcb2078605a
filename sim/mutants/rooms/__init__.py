"""The mutants of the core, in one file for each of its rooms. The mutants of a feature are in `sim/features`.

A mutant belongs to the room whose code it edits. Seeds or exploration catch the mutants in a file's `MUTANTS`, and unit
tests catch those in its `TESTED`.
"""
