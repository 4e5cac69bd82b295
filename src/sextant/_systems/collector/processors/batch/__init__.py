"""The ``batch`` processor, which merges requests into larger batches."""
