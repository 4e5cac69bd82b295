"""The configuration files that a cluster's metrics and telemetry start with. They are the user's: written once."""

import json
from pathlib import Path

import orjson

from sextant.cluster.layout import Layout
from sextant.cluster.settings import load_settings
from sextant.cluster.wiring.scrapejobs import cluster_jobs
from sextant.foundation.files import write_atomic

TELEMETRY = """\
# What 'sextant up' starts its OpenTelemetry Collector with. Change it as you like: it is read at the next start.
receivers:
  otlp:
    protocols:
      grpc:
        endpoint: 127.0.0.1:4317
      http:
        endpoint: 127.0.0.1:4318
processors:
  memory_limiter:
    check_interval: 1s
    limit_mib: 512
  # Joins the cluster's own spans into one trace per change.
  k8s_lineage:
exporters:
  debug:
  # Keeps recent traces and logs, and serves the pages for them.
  explorer:
    endpoint: 127.0.0.1:16686
    directory: {directory}
    max_size_mib: 256
service:
  pipelines:
    traces:
      receivers: [otlp]
      processors: [memory_limiter, k8s_lineage]
      exporters: [explorer]
    metrics:
      receivers: [otlp]
      exporters: [debug]
    logs:
      receivers: [otlp]
      processors: [memory_limiter]
      exporters: [explorer]
"""

METRICS = """\
# The prometheus.yml of 'sextant up'. Change it as you like: it is read again within seconds.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: []
# The cluster's own components. That file is written anew at every start.
scrape_config_files: [metrics/cluster-jobs.json]
scrape_configs:
  # Pods that ask for it: with the annotations prometheus.io/scrape: "true", prometheus.io/port and prometheus.io/path.
  - job_name: pods
    kubernetes_sd_configs:
      - role: pod
        kubeconfig_file: kubeconfig
    relabel_configs:
      - {source_labels: [__meta_kubernetes_pod_annotation_prometheus_io_scrape], regex: "true", action: keep}
      - {source_labels: [__meta_kubernetes_pod_phase], regex: Running, action: keep}
      - source_labels: [__meta_kubernetes_pod_annotation_prometheus_io_path]
        regex: (.+)
        target_label: __metrics_path__
      - source_labels: [__meta_kubernetes_pod_ip, __meta_kubernetes_pod_annotation_prometheus_io_port]
        separator: ":"
        regex: (.+:\\d+)
        target_label: __address__
      - {source_labels: [__meta_kubernetes_namespace], target_label: namespace}
      - {source_labels: [__meta_kubernetes_pod_name], target_label: pod}
"""


def telemetry_configuration(layout: Layout) -> Path:
    return _written(layout.root / "telemetry.yaml", TELEMETRY.format(directory=_explorer_directory(layout)))


def relocate_telemetry(old: Layout, new: Layout) -> None:
    """Make a configuration that was copied from another data directory keep its traces in this one."""
    path = new.root / "telemetry.yaml"
    if path.exists():
        text = path.read_bytes().replace(_explorer_directory(old).encode(), _explorer_directory(new).encode())
        write_atomic(path, text, mode=0o600)


def _explorer_directory(layout: Layout) -> str:
    return json.dumps(str(layout.root / "telemetry").replace("$", "$$"), ensure_ascii=False)


def metrics_configuration(layout: Layout) -> Path:
    settings = load_settings(layout)
    assert settings is not None, "written by 'up' before anything starts"
    jobs = orjson.dumps({"scrape_configs": cluster_jobs(layout, settings.port)}, option=orjson.OPT_INDENT_2)
    (layout.root / "metrics").mkdir(mode=0o700, exist_ok=True)
    write_atomic(layout.root / "metrics" / "cluster-jobs.json", jobs, mode=0o600)
    return _written(layout.root / "metrics.yaml", METRICS)


def _written(path: Path, text: str) -> Path:
    if not path.exists():
        write_atomic(path, text.encode(), mode=0o600)
    return path
