"""The rules for the holders that features bring: groups, spare addresses, and addresses that are unique by routes.

Principle: one holder. These rules are in the core, so that no feature decides by itself who has an address. Groups are
in virtual.py, spare addresses in spare.py, and addresses by routes in routed.py.
"""
