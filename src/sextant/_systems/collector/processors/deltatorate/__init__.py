"""The ``delta_to_rate`` processor, which converts delta sums to gauges per second."""
