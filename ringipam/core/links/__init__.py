"""How hosts reach each other: whom to dial, whose greeting to accept, and which way a message takes.

Principle: one possessor. No link joins two rings, or two processes of one peer. Begin with links.py.
"""
