"""The rules."""

from ringipam.core.nexthops import parts as parts
