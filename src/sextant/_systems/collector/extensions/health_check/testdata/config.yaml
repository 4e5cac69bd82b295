extensions:
  health_check:
    endpoint: 127.0.0.1:0
