receivers:
  k8s_objects:
    auth_type: serviceAccount
    objects:
      - name: pods
        mode: pull
        interval: 1h
        initial_delay: 10m
        label_selector: environment in (production),tier in (frontend)
        field_selector: status.phase=Running
      - name: events
        mode: watch
        group: events.k8s.io
        namespaces: [default]
        exclude_watch_type: [DELETED]
  k8s_objects/state:
    include_initial_state: true
    objects:
      - name: pods
        mode: watch
        exclude_namespaces:
          - regex: ^kube-
