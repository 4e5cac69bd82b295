receivers:
  kubelet_stats:
    collection_interval: 20s
    auth_type: serviceAccount
    endpoint: "https://127.0.0.1:0"
    insecure_skip_verify: true
  kubelet_stats/more:
    collection_interval: 10s
    auth_type: tls
    ca_file: /path/to/ca.crt
    key_file: /path/to/apiserver.key
    cert_file: /path/to/apiserver.crt
    endpoint: "127.0.0.1:0"
    extra_metadata_labels:
      - container.id
      - k8s.volume.type
    metric_groups: [container, pod, node, volume]
    k8s_api_config:
      auth_type: kubeConfig
    node: node-1
    collect_all_network_interfaces:
      pod: true
    metrics:
      k8s.pod.cpu.node.utilization:
        enabled: true
      k8s.container.memory_limit_utilization:
        enabled: true
