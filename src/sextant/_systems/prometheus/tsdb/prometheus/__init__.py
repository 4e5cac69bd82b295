"""Prometheus' on-disk formats: reads blocks, WAL and head chunks for migration, and writes blocks for export.

Chunks are bit streams. Many are decoded in lockstep, one sample at a time, so that numpy does the work.
"""
