# For "promtool test rules": each default alert is quiet one minute before it fires.
rule_files: [../../../src/sextant/cluster/defaults/alerts.yaml]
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
  # What a pod writes, under a job of its own, raises nothing.
  - interval: 1m
    input_series:
      - series: 'kube_node_status_condition{job="red/kube-state-metrics",node="n",condition="PodsStuck",status="true"}'
        values: 1x30
    promql_expr_test:
      - {eval_time: 20m, expr: ALERTS, exp_samples: []}
