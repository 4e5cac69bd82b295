"""The ``nop`` exporter, which discards all data."""
