"""The ``metric_start_time`` processor, which gives cumulative points a start time."""
