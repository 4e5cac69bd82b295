receivers:
  http_check:
    initial_delay: 1h
    targets:
      - endpoint: http://127.0.0.1:0/health
        validations: [{contains: ok}]
