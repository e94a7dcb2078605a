"""How large the body of a request may be. A client checks that first, as the daemon hangs up on a larger one."""

BODY_SIZE_MAX = 512 * 1024
"""In bytes. A container runtime sends a list of all its containers."""
PLAN_SIZE_MAX = 4 * 1024 * 1024
"""It has room for 4,096 networks, each with a tenant and a description."""


def body_size_max(path: str) -> int:
    return PLAN_SIZE_MAX if path == "/v1/plan" else BODY_SIZE_MAX
