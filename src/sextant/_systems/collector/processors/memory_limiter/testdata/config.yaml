processors:
  memory_limiter:
    check_interval: 1s
    limit_mib: 400
    spike_limit_mib: 100
  memory_limiter/share:
    check_interval: 1s
    limit_percentage: 50
    spike_limit_percentage: 30
