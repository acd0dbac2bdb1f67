"""Applications whose connection is cut at every frame; see `make soak-cuts`."""
