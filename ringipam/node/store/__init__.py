"""The durable state of a node: a SQLite database in its data directory."""
