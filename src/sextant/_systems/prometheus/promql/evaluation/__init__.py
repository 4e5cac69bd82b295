"""Selectors, operators and functions, each evaluated at all steps at once."""
