"""A package, because other folders have test files with the same names."""
