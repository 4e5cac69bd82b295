receivers:
  k8s_events:
    auth_type: serviceAccount
    namespaces: [shop]      # all by default
