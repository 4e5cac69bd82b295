extensions:
  k8s_observer:
    auth_type: serviceAccount
    node: worker-1          # only this node and its pods
    namespaces: [shop]      # all by default
    observe_pods: true
    observe_nodes: false
    observe_services: false
