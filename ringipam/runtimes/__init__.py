"""Integrations with container runtimes. Each speaks the protocol of its runtime; `leases` and `engine` are shared."""
