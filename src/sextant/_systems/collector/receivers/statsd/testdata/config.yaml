receivers:
  statsd: {endpoint: "127.0.0.1:0"}
  statsd/2:
    endpoint: "127.0.0.1:0"
    aggregation_interval: 70s
    enable_metric_type: true
    is_monotonic_counter: false
    counter_type: float
    timer_histogram_mapping:
      - statsd_type: "histogram"
        observer_type: "gauge"
      - statsd_type: "timing"
        observer_type: "histogram"
        histogram:
          max_size: 100
          explicit_buckets:
            - matcher_pattern: "foo.*"
              buckets: [1, 10, 100]
      - statsd_type: "distribution"
        observer_type: "summary"
        summary:
          percentiles: [0, 10, 50, 90, 95, 100]
