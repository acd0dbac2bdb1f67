"""All features together under load and faults; see `make soak-whole`."""
