"""Generates the manual's references from the broker. tools/build/generate runs the modules."""
