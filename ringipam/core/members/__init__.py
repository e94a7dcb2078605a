"""Who is in the ring: the stored members, the first election, and the parts that send gossip over the links.

Principle: one possessor. The election gives out disjoint shares, and gossip spreads every later change of ownership.
"""
