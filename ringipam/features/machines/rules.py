"""The rules."""

from ringipam.core.machines import parts as parts
