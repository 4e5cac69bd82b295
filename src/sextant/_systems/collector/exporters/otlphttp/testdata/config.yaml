exporters:
  otlphttp:
    endpoint: http://127.0.0.1:0
  otlp_http/json:
    traces_endpoint: http://127.0.0.1:0/spans
    metrics_endpoint: http://127.0.0.1:0/metrics
    logs_endpoint: http://127.0.0.1:0/logs
    encoding: json
    compression: none
