# The cluster's default alerts, named as in kubernetes-mixin where it has them. Written anew at every start:
# to change them, name a copy in rule_files of metrics.yaml instead. Each selects the cluster's own job, which no pod can write.
groups:
  - name: sextant-node
    rules:
      - alert: KubeNodePressure
        expr: kube_node_status_condition{job="kube-state-metrics", condition=~"(Memory|Disk|PID)Pressure", status="true"} == 1
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.node }} has {{ $labels.condition }} and evicts pods."
      - alert: NodeResourceLow
        expr: sextant_eviction_signal_available{job="kubelet"} < 2 * sextant_eviction_signal_threshold{job="kubelet"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "On node {{ $labels.node }}, {{ $labels.signal }} is below twice its eviction threshold."
      - alert: KubeNodeNotReady
        expr: kube_node_status_condition{job="kube-state-metrics", condition="Ready", status="true"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.node }} is not ready."
      - alert: KubeletServerCertificateExpiration
        expr: kubelet_certificate_manager_server_ttl_seconds{job="kubelet"} < 30 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} has not renewed its certificate: see 'sextant certs check-expiration'."
      - alert: SystemRestarting
        expr: changes(process_start_time_seconds{job=~"apiserver|kubelet|prometheus"}[30m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} keeps restarting: see 'sextant status -o wide'."
      - alert: KubePodCrashLooping
        expr: max_over_time(kube_pod_container_status_waiting_reason{job="kube-state-metrics", reason="CrashLoopBackOff"}[5m]) >= 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Container {{ $labels.container }} of pod {{ $labels.namespace }}/{{ $labels.pod }} keeps crashing."
      - alert: KubePodNotReady
        expr: kube_pod_status_phase{job="kube-state-metrics", phase=~"Pending|Unknown"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Pod {{ $labels.namespace }}/{{ $labels.pod }} has been {{ $labels.phase }} for 15 minutes."
      - alert: NodePodsStuck
        expr: kube_node_status_condition{job="kube-state-metrics", condition="PodsStuck", status="true"} == 1
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.node }} cannot start or stop pods: see 'sextant status'."
