processors:
  delta_to_cumulative:
    max_stale: 5m        # forget a series after so long without a point
    max_streams: 100000  # drop further series; unlimited by default
