"""Runs the protocol core with trio, sockets, threads and the real clock."""
