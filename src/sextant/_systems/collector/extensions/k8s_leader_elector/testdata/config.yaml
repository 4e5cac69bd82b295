extensions:
  k8s_leader_elector:
    lease_name: collector
    lease_namespace: monitoring
