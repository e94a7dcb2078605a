"""The messages that hosts exchange, by subject, and their encoding. fields.py says how to write one."""
