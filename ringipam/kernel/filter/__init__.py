"""The packet filter of this host: the rules that the daemon writes, and those of others that it reads."""
