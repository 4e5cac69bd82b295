receivers:
  prometheus_simple:
    endpoint: 127.0.0.1:1
    collection_interval: 10s
    metrics_path: /metrics
    labels: {team: red}
