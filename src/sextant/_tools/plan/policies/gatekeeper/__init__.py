"""Gatekeeper: its constraints and templates, its settings and its program."""
