receivers:
  fluent_forward:
    endpoint: 127.0.0.1:0
