"""Applications during rolling restarts; see `make soak-restarts`."""
