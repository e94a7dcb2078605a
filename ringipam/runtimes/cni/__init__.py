"""The CNI IPAM plugin. Runtimes execute a small program (`program`), which passes each call on to the daemon."""
