"""Docker's remote IPAM driver: networks created with `--ipam-driver ringipam` get addresses here (docs/docker.md)."""
