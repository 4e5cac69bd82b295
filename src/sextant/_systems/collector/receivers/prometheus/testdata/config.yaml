receivers:
  prometheus:
    config:
      scrape_configs:
        - job_name: otel-collector
          scrape_interval: 5s
          static_configs:
            - targets: ["127.0.0.1:0"]
        - job_name: k8s
          kubernetes_sd_configs:
            - role: pod
          relabel_configs:
            - source_labels: [__meta_kubernetes_pod_annotation_prometheus_io_scrape]
              regex: "true"
              action: keep
          metric_relabel_configs:
            - source_labels: [__name__]
              regex: "(request_duration_seconds.*|response_duration_seconds.*)"
              action: keep
  prometheus/allocated:
    trim_metric_suffixes: true
    initial_scrape_offset: 10s
    target_allocator:
      endpoint: http://127.0.0.1:0
      interval: 30s
      collector_id: collector-1
      http_sd_config:
        refresh_interval: 60s
        basic_auth:
          username: "prometheus"
          password: "changeme"
