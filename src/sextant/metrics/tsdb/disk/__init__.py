"""Immutable columnar blocks: written, read, compacted and deleted."""
