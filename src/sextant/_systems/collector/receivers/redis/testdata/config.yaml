receivers:
  redis:
    endpoint: 127.0.0.1:0
    initial_delay: 1h
