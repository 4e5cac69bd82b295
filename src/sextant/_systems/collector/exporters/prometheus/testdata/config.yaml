exporters:
  prometheus:
    endpoint: "127.0.0.1:0"
  prometheus/all:
    endpoint: "127.0.0.1:0"
    namespace: shop
    const_labels:
      region: north
      "another label": spaced value
    send_timestamps: true
    metric_expiration: 180m
    enable_open_metrics: true
    add_metric_suffixes: false
    without_scope_info: true
    translation_strategy: UnderscoreEscapingWithoutSuffixes
    resource_to_telemetry_conversion:
      enabled: true
      exclude_service_attributes: true
  prometheus/labels:
    endpoint: "127.0.0.1:0"
    resource_constant_labels:
      included: [service.name, "k8s.*"]
      excluded: [k8s.pod.uid]
