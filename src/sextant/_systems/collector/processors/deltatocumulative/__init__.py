"""The ``delta_to_cumulative`` processor, which converts delta metrics to cumulative temporality."""
