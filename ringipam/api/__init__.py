"""The requests that a node answers, and their answers. `request.py` says how to add one."""
