processors:
  k8s_lineage:
    wait: 2s
    max_age: 10m
