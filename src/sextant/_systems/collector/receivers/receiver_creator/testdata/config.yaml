receivers:
  receiver_creator:
    watch_observers: [k8s_observer]
    receivers:
      prometheus_simple:
        rule: type == "pod" && annotations["prometheus.io/scrape"] == "true"
        config: {endpoint: '`endpoint`:`annotations["prometheus.io/port"] ?? 9090`'}
        resource_attributes: {app: '`labels["app"]`'}
    discovery:
      enabled: true         # pods ask for receivers by annotations
      ignore_receivers: []
      default_annotations: {io.opentelemetry.discovery.logs/enabled: "true"}
