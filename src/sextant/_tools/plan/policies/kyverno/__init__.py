"""Kyverno: its two kinds of validating policies, their exceptions, its settings and its program."""
