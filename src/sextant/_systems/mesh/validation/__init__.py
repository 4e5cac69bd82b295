"""Validation of single configuration objects, and analysis across objects. Upstream counterpart: Galley."""
