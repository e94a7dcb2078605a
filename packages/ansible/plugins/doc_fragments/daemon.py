"""What the documentation of all modules shares."""


class ModuleDocFragment:
    DOCUMENTATION = """
options:
  socket:
    description: The unix socket of the daemon. Only root may open it, unless the daemon has C(socket_group).
    type: path
    default: /run/ringipam/ringipam.sock
requirements:
  - ringipam 0.6 or later on the host
attributes:
  check_mode:
    description: Says what would change, and changes nothing.
    support: full
  diff_mode:
    description: Shows what changes.
    support: full
"""
