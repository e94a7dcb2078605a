"""The checkers of records, restarts and queues."""
