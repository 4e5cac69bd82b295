processors:
  resource_detection:
  resource_detection/system:
    detectors: [env, system]
    timeout: 2s
    override: false
    system:
      hostname_sources: [os]
      resource_attributes: {host.id: {enabled: true}, host.name: {enabled: false}}
  resource_detection/ec2:
    detectors: [env, ec2]
    ec2: {endpoint: "http://127.0.0.1:0", tags: ["^tag1$", "^tag2$"]}
  resource_detection/node:
    detectors: [env, k8snode]
    k8snode: {auth_type: kubeConfig, node_from_env_var: NODE}
  resource_detection/wait:
    detectors: [gcp]
    gcp: {endpoint: "http://127.0.0.1:0"}
    timeout: 5s
    retry: {enabled: true, initial_interval: 1s, max_interval: 10s, max_elapsed_time: 2m}
