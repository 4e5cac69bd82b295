"""Sandboxes and containers: their records and their life cycle."""
