"""The ``metrics_transform`` processor, which renames, relabels and aggregates metrics."""
