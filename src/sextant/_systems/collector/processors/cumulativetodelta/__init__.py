"""The ``cumulative_to_delta`` processor, which converts cumulative metrics to delta temporality."""
