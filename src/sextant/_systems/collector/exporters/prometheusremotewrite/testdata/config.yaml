exporters:
  prometheus_remote_write:
    endpoint: "https://127.0.0.1:0/api/v1/push"
    external_labels:
      region: north
  prometheus_remote_write/all:
    namespace: shop
    max_batch_request_parallelism: 10
    max_batch_size_bytes: 1000000
    retry_on_failure:
      enabled: true
      initial_interval: 10s
      max_interval: 60s
      max_elapsed_time: 10m
    endpoint: "http://127.0.0.1:0/api/v1/write"
    write_buffer_size: 524288
    add_metric_suffixes: false
    headers:
      X-Scope-OrgID: "234"
    resource_to_telemetry_conversion:
      enabled: true
    remote_write_queue:
      enabled: true
      queue_size: 2000
      num_consumers: 10
    target_info:
      enabled: false
    send_metadata: true
    include_metadata_keys: [x-org-id]
  prometheus_remote_write/second:
    http:
      endpoint: "http://127.0.0.1:0/api/v1/write"
      timeout: 10s
    protobuf_message: io.prometheus.write.v2.Request
    translation_strategy: NoTranslation
    convert_explicit_histograms_to_nhcb: true
