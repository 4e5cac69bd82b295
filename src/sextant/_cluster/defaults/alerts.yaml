# The cluster's default alerts, named as in the mixins of Kubernetes, etcd and Alertmanager where those have them.
# Change them as you like: they are read again within seconds. Delete the file to get the defaults at the next start.
# All but TargetDown select the cluster's own jobs, which no pod can write.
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
        # A Pending pod of Docker's engine only stands for a container that is stopped.
        expr: |
          kube_pod_status_phase{job="kube-state-metrics", phase=~"Pending|Unknown"} == 1
            unless on (namespace, pod) kube_pod_scheduler{job="kube-state-metrics", name="sextant-docker"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Pod {{ $labels.namespace }}/{{ $labels.pod }} has been {{ $labels.phase }} for 15 minutes."
      - alert: NodePodsStuck
        expr: kube_node_status_condition{job="kube-state-metrics", condition="PodsStuck", status="true"} == 1
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.node }} cannot start or stop pods: see 'sextant status'."
  - name: sextant-workloads
    rules:
      - alert: KubeDeploymentNoReadyPods
        expr: |
          kube_deployment_status_replicas_ready{job="kube-state-metrics"} == 0
          and kube_deployment_spec_replicas{job="kube-state-metrics"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Deployment {{ $labels.namespace }}/{{ $labels.deployment }} has no ready pod: see 'sextant why'."
      - alert: KubeStatefulSetNoReadyPods
        expr: |
          kube_statefulset_status_replicas_ready{job="kube-state-metrics"} == 0
          and kube_statefulset_replicas{job="kube-state-metrics"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "StatefulSet {{ $labels.namespace }}/{{ $labels.statefulset }} has no ready pod: see 'sextant why'."
      - alert: KubeDaemonSetNoReadyPods
        expr: |
          kube_daemonset_status_number_ready{job="kube-state-metrics"} == 0
          and kube_daemonset_status_desired_number_scheduled{job="kube-state-metrics"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "DaemonSet {{ $labels.namespace }}/{{ $labels.daemonset }} has no ready pod: see 'sextant why'."
      - alert: TargetDown
        expr: up == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Target {{ $labels.instance }} of the job {{ $labels.job }} cannot be scraped."
      - alert: FeatureDisabled
        expr: sextant_feature_disabled{job=~"apiserver|kubelet|prometheus"} == 1
        labels: {severity: warning}
        annotations:
          summary: "The cluster runs without {{ $labels.feature }}: see 'sextant status'."
  - name: sextant-backups
    rules:
      - alert: BackupFailed
        expr: sextant_backup_last_attempt_failed{job=~"apiserver|kubelet|prometheus"} == 1
        labels: {severity: warning}
        annotations:
          summary: "The last scheduled backup has failed: see 'sextant status'."
      - alert: BackupOverdue
        expr: |
          time() - sextant_backup_last_success_timestamp_seconds{job=~"apiserver|kubelet|prometheus"}
          > 2 * sextant_backup_interval_seconds{job=~"apiserver|kubelet|prometheus"}
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "No backup has succeeded for two intervals of the schedule: see 'sextant status'."
  - name: sextant-etcd
    rules:
      # A control plane scrapes only its own member. That probes each other member, even one that it never reached,
      # until it is removed. The value is 1 if the two are connected, else 0.
      # A member that has joined may count a peer twice, and then once while it is down. Failed messages show that case.
      - record: member:etcd_peer_connected:bool
        expr: |
          (
            max by (control_plane, To) (label_replace(etcd_network_active_peers{job="etcd"}, "To", "$1", "Remote", "(.*)")) > bool 0
            unless on (control_plane, To) irate(etcd_network_peer_sent_failures_total{job="etcd"}[2m]) > 0
            or 0 * max by (control_plane, To) (etcd_network_peer_round_trip_time_seconds_count{job="etcd"})
          )
          and on (control_plane, To) rate(etcd_network_peer_round_trip_time_seconds_count{job="etcd"}[2m]) > 0
        labels: {job: etcd}
      - alert: etcdMembersDown
        expr: min by (To) (member:etcd_peer_connected:bool{job="etcd"}) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A control plane's etcd member ({{ $labels.To }}) is down or cut off: see 'sextant member list'."
      - alert: etcdInsufficientMembers
        expr: |
          2 * (1 + sum by (control_plane) (member:etcd_peer_connected:bool{job="etcd"}))
          <= 1 + count by (control_plane) (member:etcd_peer_connected:bool{job="etcd"})
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.control_plane }} reaches no majority of etcd's members: see 'sextant member list'."
      - alert: etcdNoLeader
        expr: etcd_server_has_leader{job="etcd"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The etcd member of {{ $labels.control_plane }} has no leader, so it takes no writes."
      # The API server reports the embedded store, whose quota counts only what is in use.
      - record: instance:etcd_quota_used:ratio
        expr: |
          (etcd_mvcc_db_total_size_in_bytes{job="etcd"} or etcd_mvcc_db_total_size_in_use_in_bytes{job="apiserver"})
          / (etcd_server_quota_backend_bytes{job=~"etcd|apiserver"} > 0)
      - alert: etcdDatabaseQuotaLowSpace
        expr: instance:etcd_quota_used:ratio{job=~"etcd|apiserver"} > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The cluster's store uses {{ $value | humanizePercentage }} of its quota."
      - alert: etcdDatabaseQuotaLowSpace
        expr: instance:etcd_quota_used:ratio{job=~"etcd|apiserver"} > 0.95
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The cluster's store uses {{ $value | humanizePercentage }} of its quota, at which it refuses writes."
  - name: sextant-alertmanager
    rules:
      - alert: AlertmanagerFailedReload
        expr: alertmanager_config_last_reload_successful{job="alertmanager"} == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "alertmanager.yaml is invalid, so its changes do not apply: see 'sextant alerts test'."
      - alert: AlertmanagerFailedToSendAlerts
        expr: rate(alertmanager_notifications_failed_total{job="alertmanager"}[15m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Notifications by {{ $labels.integration }} fail: see 'sextant alerts test'."
