# For "promtool test rules": each default alert is quiet one minute before it fires.
rule_files: [../../../src/sextant/_cluster/defaults/alerts.yaml]
tests:
  - interval: 1m
    input_series:
      - series: 'kube_node_status_condition{job="kube-state-metrics",node="n",condition="DiskPressure",status="true"}'
        values: 0x9 1x30
      - series: 'kube_node_status_condition{job="kube-state-metrics",node="n",condition="DiskPressure",status="false"}'
        values: 1x9 0x30
    promql_expr_test:
      - {eval_time: 9m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 10m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="KubeNodePressure"}', value: 1}]
  - interval: 1m
    input_series:
      - series: 'sextant_eviction_signal_available{job="kubelet",node="n",signal="memory.available"}'
        values: 900x9 150x30
      - series: 'sextant_eviction_signal_threshold{job="kubelet",node="n",signal="memory.available"}'
        values: 100x40
    promql_expr_test:
      - {eval_time: 14m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 15m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="NodeResourceLow"}', value: 1}]
  - interval: 1m
    input_series:
      - series: 'kube_node_status_condition{job="kube-state-metrics",node="n",condition="Ready",status="true"}'
        values: 1x9 0x30
    promql_expr_test:
      - {eval_time: 14m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 15m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="KubeNodeNotReady"}', value: 1}]
  - interval: 1m
    input_series:
      - series: 'kubelet_certificate_manager_server_ttl_seconds{job="kubelet",node="n"}'
        values: 6307200x9 2500000x30
    promql_expr_test:
      - {eval_time: 24m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 25m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="KubeletServerCertificateExpiration"}', value: 1}]
  - interval: 1m
    input_series:
      - series: 'process_start_time_seconds{job="kubelet"}'
        values: 1x9 2 3 4x20
    promql_expr_test:
      - {eval_time: 11m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 12m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="SystemRestarting"}', value: 1}]
  - interval: 1m
    input_series:
      - series: 'kube_pod_container_status_waiting_reason{job="kube-state-metrics",namespace="d",pod="p",container="c",reason="CrashLoopBackOff"}'
        values: 1 1 stale 1 1 stale 1 1 stale 1 1 stale 1 1 stale 1 1 stale 1 1 stale 1 1 stale
    promql_expr_test:
      - {eval_time: 14m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 15m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="KubePodCrashLooping"}', value: 1}]
  - interval: 1m
    input_series:
      - series: 'kube_pod_status_phase{job="kube-state-metrics",namespace="d",pod="p",phase="Pending"}'
        values: 1x30
      - series: 'kube_pod_status_phase{job="kube-state-metrics",namespace="d",pod="q",phase="Running"}'
        values: 1x30
      - series: 'kube_pod_status_phase{job="kube-state-metrics",namespace="d",pod="stopped",phase="Pending"}'
        values: 1x30
      - series: 'kube_pod_scheduler{job="kube-state-metrics",namespace="d",pod="stopped",name="sextant-docker"}'
        values: 1x30
    promql_expr_test:
      - {eval_time: 14m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 15m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="KubePodNotReady"}', value: 1}]
  - interval: 1m
    input_series:
      - series: 'kube_node_status_condition{job="kube-state-metrics",node="n",condition="PodsStuck",status="true"}'
        values: 0x9 1x30
    promql_expr_test:
      - {eval_time: 9m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 10m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="NodePodsStuck"}', value: 1}]
  # Only a Deployment that wants pods and has no ready one.
  - interval: 1m
    input_series:
      - series: 'kube_deployment_status_replicas_ready{job="kube-state-metrics",namespace="d",deployment="stopped"}'
        values: 2x9 0x30
      - series: 'kube_deployment_spec_replicas{job="kube-state-metrics",namespace="d",deployment="stopped"}'
        values: 2x40
      - series: 'kube_deployment_status_replicas_ready{job="kube-state-metrics",namespace="d",deployment="degraded"}'
        values: 1x40
      - series: 'kube_deployment_spec_replicas{job="kube-state-metrics",namespace="d",deployment="degraded"}'
        values: 2x40
      - series: 'kube_deployment_status_replicas_ready{job="kube-state-metrics",namespace="d",deployment="unwanted"}'
        values: 0x40
      - series: 'kube_deployment_spec_replicas{job="kube-state-metrics",namespace="d",deployment="unwanted"}'
        values: 0x40
    promql_expr_test:
      - {eval_time: 14m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 15m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="KubeDeploymentNoReadyPods"}', value: 1}]
  # Only a StatefulSet that wants pods and has no ready one.
  - interval: 1m
    input_series:
      - series: 'kube_statefulset_status_replicas_ready{job="kube-state-metrics",namespace="d",statefulset="stopped"}'
        values: 2x9 0x30
      - series: 'kube_statefulset_replicas{job="kube-state-metrics",namespace="d",statefulset="stopped"}'
        values: 2x40
      - series: 'kube_statefulset_status_replicas_ready{job="kube-state-metrics",namespace="d",statefulset="degraded"}'
        values: 1x40
      - series: 'kube_statefulset_replicas{job="kube-state-metrics",namespace="d",statefulset="degraded"}'
        values: 2x40
      - series: 'kube_statefulset_status_replicas_ready{job="kube-state-metrics",namespace="d",statefulset="unwanted"}'
        values: 0x40
      - series: 'kube_statefulset_replicas{job="kube-state-metrics",namespace="d",statefulset="unwanted"}'
        values: 0x40
    promql_expr_test:
      - {eval_time: 14m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 15m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="KubeStatefulSetNoReadyPods"}', value: 1}]
  # Only a DaemonSet that wants pods and has no ready one.
  - interval: 1m
    input_series:
      - series: 'kube_daemonset_status_number_ready{job="kube-state-metrics",namespace="d",daemonset="stopped"}'
        values: 2x9 0x30
      - series: 'kube_daemonset_status_desired_number_scheduled{job="kube-state-metrics",namespace="d",daemonset="stopped"}'
        values: 2x40
      - series: 'kube_daemonset_status_number_ready{job="kube-state-metrics",namespace="d",daemonset="degraded"}'
        values: 1x40
      - series: 'kube_daemonset_status_desired_number_scheduled{job="kube-state-metrics",namespace="d",daemonset="degraded"}'
        values: 2x40
      - series: 'kube_daemonset_status_number_ready{job="kube-state-metrics",namespace="d",daemonset="unwanted"}'
        values: 0x40
      - series: 'kube_daemonset_status_desired_number_scheduled{job="kube-state-metrics",namespace="d",daemonset="unwanted"}'
        values: 0x40
    promql_expr_test:
      - {eval_time: 14m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 15m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="KubeDaemonSetNoReadyPods"}', value: 1}]
  # A target of any job.
  - interval: 1m
    input_series:
      - series: 'up{job="pods",instance="a"}'
        values: 1x9 0x30
      - series: 'up{job="pods",instance="b"}'
        values: 1x40
    promql_expr_test:
      - {eval_time: 19m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 20m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="TargetDown"}', value: 1}]
  # A failed backup, until the next one succeeds.
  - interval: 1m
    input_series:
      - series: 'sextant_backup_last_attempt_failed{job="apiserver"}'
        values: 0x9 1x9 0x9
    promql_expr_test:
      - {eval_time: 9m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 10m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="BackupFailed"}', value: 1}]
      - eval_time: 20m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: []
  - interval: 1m
    input_series:
      - series: 'sextant_feature_disabled{job="apiserver", feature="kubelet.yaml"}'
        values: 1x2
    promql_expr_test:
      - eval_time: 1m
        expr: count by (alertname, feature) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="FeatureDisabled", feature="kubelet.yaml"}', value: 1}]
  # Backups every ten minutes, the last one at minute 10.
  - interval: 1m
    input_series:
      - series: 'sextant_backup_last_success_timestamp_seconds{job="apiserver"}'
        values: 0x9 600x50
      - series: 'sextant_backup_interval_seconds{job="apiserver"}'
        values: 600x60
    promql_expr_test:
      - {eval_time: 45m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 46m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="BackupOverdue"}', value: 1}]
  # One of three members is lost, and then another.
  - interval: 1m
    input_series:
      - series: 'etcd_network_active_peers{job="etcd",control_plane="cp1",Local="a",Remote="b"}'
        values: 1x9 0x30
      - series: 'etcd_network_peer_round_trip_time_seconds_count{job="etcd",control_plane="cp1",To="b"}'
        values: 0+2x40
      - series: 'etcd_network_active_peers{job="etcd",control_plane="cp1",Local="a",Remote="c"}'
        values: 1x19 0x20
      - series: 'etcd_network_peer_round_trip_time_seconds_count{job="etcd",control_plane="cp1",To="c"}'
        values: 0+2x40
    promql_expr_test:
      - {eval_time: 14m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 15m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="etcdMembersDown"}', value: 1}]
      - eval_time: 22m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="etcdMembersDown"}', value: 1}]
      - eval_time: 23m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="etcdMembersDown"}', value: 1}, {labels: '{alertname="etcdInsufficientMembers"}', value: 1}]
  # A member that joined has counted one peer twice. That one is lost after the other, and its gauge stays at 1.
  - interval: 1m
    input_series:
      - series: 'etcd_network_active_peers{job="etcd",control_plane="cp3",Local="c",Remote="a"}'
        values: 2x19 1x20
      - series: 'etcd_network_peer_round_trip_time_seconds_count{job="etcd",control_plane="cp3",To="a"}'
        values: 0+2x40
      - series: 'etcd_network_peer_sent_failures_total{job="etcd",control_plane="cp3",To="a"}'
        values: 3x19 40+40x20
      - series: 'etcd_network_active_peers{job="etcd",control_plane="cp3",Local="c",Remote="b"}'
        values: 1x9 0x30
      - series: 'etcd_network_peer_round_trip_time_seconds_count{job="etcd",control_plane="cp3",To="b"}'
        values: 0+2x40
    promql_expr_test:
      - eval_time: 5m
        expr: sum(member:etcd_peer_connected:bool)
        exp_samples: [{labels: '{}', value: 2}]
      - eval_time: 25m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="etcdMembersDown"}', value: 2}, {labels: '{alertname="etcdInsufficientMembers"}', value: 1}]
  # A member that has been down since this one started.
  - interval: 1m
    input_series:
      - series: 'etcd_network_active_peers{job="etcd",control_plane="cp1",Local="a",Remote="b"}'
        values: 1x40
      - series: 'etcd_network_peer_round_trip_time_seconds_count{job="etcd",control_plane="cp1",To="b"}'
        values: 0+2x40
      - series: 'etcd_network_peer_round_trip_time_seconds_count{job="etcd",control_plane="cp1",To="c"}'
        values: 0+2x40
    promql_expr_test:
      - {eval_time: 5m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 6m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="etcdMembersDown"}', value: 1}]
  # A member that was removed keeps its series, but is probed no more.
  - interval: 1m
    input_series:
      - series: 'etcd_network_active_peers{job="etcd",control_plane="cp1",Local="a",Remote="b"}'
        values: 1x40
      - series: 'etcd_network_peer_round_trip_time_seconds_count{job="etcd",control_plane="cp1",To="b"}'
        values: 0+2x40
      - series: 'etcd_network_active_peers{job="etcd",control_plane="cp1",Local="a",Remote="c"}'
        values: 1x9 0x30
      - series: 'etcd_network_peer_round_trip_time_seconds_count{job="etcd",control_plane="cp1",To="c"}'
        values: 0+2x9 18x30
    promql_expr_test:
      - {eval_time: 20m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
  # No leader.
  - interval: 1m
    input_series:
      - series: 'etcd_server_has_leader{job="etcd",control_plane="cp1"}'
        values: 1x9 0x30
    promql_expr_test:
      - {eval_time: 10m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 11m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="etcdNoLeader"}', value: 1}]
  # etcd's file fills its quota.
  - interval: 1m
    input_series:
      - series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd",control_plane="cp1"}'
        values: 10x9 85x19 96x20
      - series: 'etcd_server_quota_backend_bytes{job="etcd",control_plane="cp1"}'
        values: 100x50
    promql_expr_test:
      - {eval_time: 19m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 20m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="etcdDatabaseQuotaLowSpace"}', value: 1}]
      - eval_time: 40m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="etcdDatabaseQuotaLowSpace"}', value: 2}]
  # The embedded store's files may exceed its quota.
  - interval: 1m
    input_series:
      - series: 'etcd_mvcc_db_total_size_in_bytes{job="apiserver"}'
        values: 150x40
      - series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="apiserver"}'
        values: 10x9 85x30
      - series: 'etcd_server_quota_backend_bytes{job="apiserver"}'
        values: 100x40
    promql_expr_test:
      - {eval_time: 19m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 20m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="etcdDatabaseQuotaLowSpace"}', value: 1}]
  # An invalid alertmanager.yaml.
  - interval: 1m
    input_series:
      - series: 'alertmanager_config_last_reload_successful{job="alertmanager"}'
        values: 1x9 0x30
    promql_expr_test:
      - {eval_time: 19m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 20m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="AlertmanagerFailedReload"}', value: 1}]
  # A destination that fails.
  - interval: 1m
    input_series:
      - series: 'alertmanager_notifications_failed_total{job="alertmanager",integration="email"}'
        values: 0x9 1x40
    promql_expr_test:
      - {eval_time: 14m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 15m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="AlertmanagerFailedToSendAlerts"}', value: 1}]
      - eval_time: 30m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: []
  # What a pod writes, under a job of its own, raises nothing.
  - interval: 1m
    input_series:
      - series: 'kube_node_status_condition{job="red/kube-state-metrics",node="n",condition="PodsStuck",status="true"}'
        values: 1x30
    promql_expr_test:
      - {eval_time: 20m, expr: ALERTS, exp_samples: []}
