processors:
  k8s_attributes:
  k8s_attributes/all:
    auth_type: kubeConfig
    passthrough: false
    extract:
      metadata: [k8s.pod.name, k8s.pod.uid, k8s.deployment.name, k8s.namespace.name, k8s.node.name, k8s.pod.start_time, k8s.cluster.uid]
      annotations:
        - {tag_name: a1, key: annotation-one, from: pod}
        - {tag_name: a2, key: annotation-two, from: namespace}
      labels:
        - {tag_name: l1, key: label1, from: pod}
        - {tag_name: "$1", key_regex: "kubernetes.io/(.*)"}
        - {tag_name: l3, key: label3, from: node}
      otel_annotations: true
    filter:
      namespace: ns2
      node: ip-111.us-west-2.compute.internal
      labels: [{key: key1, value: value1}, {key: key2, value: value2, op: not-equals}]
      fields: [{key: key1, value: value1}, {key: key2, value: value2, op: not-equals}]
    pod_association:
      - sources: [{from: resource_attribute, name: ip}]
      - sources: [{from: resource_attribute, name: k8s.pod.name}, {from: resource_attribute, name: k8s.namespace.name}]
    exclude: {pods: [{name: jaeger-agent}, {name: jaeger-collector}]}
