"""A package, so that its conftest does not replace the one that other tests import."""
