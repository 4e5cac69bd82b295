processors:
  metric_start_time:
    strategy: true_reset_point
    gc_interval: 10m     # forget a series after so long without a point
