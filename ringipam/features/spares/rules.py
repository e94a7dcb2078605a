"""The rules."""

from ringipam.core.spares import parts as parts
