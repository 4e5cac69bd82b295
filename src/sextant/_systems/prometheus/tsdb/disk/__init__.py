"""Immutable columnar TSDB blocks on disk: writing, reading, compaction and deletion."""
