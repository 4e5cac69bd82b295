"""The default configuration files of a cluster's metrics and telemetry. A file that the user has edited is kept."""

import hashlib
import json
import os
import re
from pathlib import Path

import orjson

from sextant._cluster.defaults.scrape_jobs import JOB_NAMES, cluster_jobs
from sextant._cluster.defaults.sender_verification import added_verification
from sextant._cluster.layout import POD_LOGS_FILE, Layout
from sextant._cluster.settings import ClusterSettings, load_settings
from sextant._shared.foundation.errors import ConfigError
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import write_atomic, write_if_changed
from sextant._shared.foundation.fingerprints import code_fingerprint
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject

ALERTS_FILE = Path(__file__).with_name("alerts.yaml")

_KUBECONFIG = "run/credentials/telemetry/kubeconfig"

TELEMETRY = """\
# The collector of 'sextant up'. Change it as you like: it is read at the next start.
receivers:
  otlp:
    protocols:
      grpc:
        endpoint: 127.0.0.1:4317
      http:
        endpoint: 127.0.0.1:4318
{pod_receiver}\
processors:
  memory_limiter:
    check_interval: 1s
    limit_mib: 512
  # Joins the cluster's own spans into one trace per change.
  k8s_lineage:
  # The metrics server stores only cumulative sums and histograms.
  delta_to_cumulative:
{pod_processor}\
exporters:
  debug:
  # Keeps recent traces and logs, and serves the pages for them.
  explorer:
    endpoint: 127.0.0.1:16686
    directory: {directory}
    max_size_mib: 256
  otlp_http/metrics:
    endpoint: http://127.0.0.1:9090/api/v1/otlp
service:
  pipelines:
    traces:
      receivers: [{receivers}]
      processors: [{processors}, k8s_lineage]
      exporters: [explorer]
    metrics:
      receivers: [{receivers}]
      processors: [{processors}, delta_to_cumulative]
      exporters: [{metrics_exporter}]
    logs:
      receivers: [{receivers}]
      processors: [{processors}]
      exporters: [explorer]
"""
_POD_RECEIVER = """\
  # The Service otel-collector.kube-system leads here.
  otlp/pods:
    protocols:
      grpc: {{endpoint: "{gateway}:4317", free_bind: true}}
      http: {{endpoint: "{gateway}:4318", free_bind: true}}
"""
_POD_PROCESSOR = """\
  # Adds the attributes of the pod that sent the data.
  k8s_attributes:
    auth_type: kubeConfig
    kube_config_path: {kubeconfig}
    pod_association:
      - sources: [{{from: resource_attribute, name: k8s.pod.uid}}]
      - sources: [{{from: connection}}]
    # A pod's namespace, name and workload come from its address, whatever it claims.
    verify_senders:
      # Who may speak for others: addresses, and the NAMESPACE/SERVICE_ACCOUNT of your own collectors.
      trusted: [127.0.0.0/8, "::1", {gateway}]
      reserved_jobs: [{jobs}]
{relayed}\
"""

METRICS = """\
# The prometheus.yml of 'sextant up'. Change it as you like: it is read again within seconds.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [metrics/cluster-alerts.yaml]
# Applications' OTLP metrics arrive through the collector.
otlp:
  promote_resource_attributes: [k8s.namespace.name, k8s.deployment.name, k8s.pod.name]
# The cluster's own components. That file is written anew at every start.
scrape_config_files: [metrics/cluster-jobs.json]
scrape_configs:
  # Pods that ask for it: with the annotations prometheus.io/scrape: "true", prometheus.io/port and prometheus.io/path.
  - job_name: pods
    kubernetes_sd_configs:
      - role: pod
        kubeconfig_file: run/credentials/metrics/kubeconfig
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

RETENTION = {
    "registry.yaml": "# Previous manifests that a tag keeps on a nearly full disk; 0 keeps all.\nkeep_untagged: 10\n",
    "pipelines.yaml": "# Finished runs of each kind that a namespace keeps; 0 keeps all.\nkeep_runs: 100\n",
}

_MARK = "# While the rest of this file has the digest {}, Sextant keeps it up to date.\n"


def write_default_retention(layout: Layout) -> None:
    """Bound the registry's manifests and the finished pipeline runs, if the data directory has never held a cluster.

    An existing cluster keeps all of them, since it may depend on them, and a file that the user wrote stays.
    """
    if any(path.exists() for path in (layout.cluster_file, layout.pki / "ca.crt", layout.root / "registry")):
        return
    for name, text in RETENTION.items():
        if presence.is_absent(layout.root / name):
            write_atomic(layout.root / name, text)


def telemetry_configuration(layout: Layout) -> Path:
    if former := _former_place(layout):
        relocate_telemetry(former, layout)
    settings = load_settings(layout) or ClusterSettings(node=False)
    left_out = {*settings.without, *settings.displaced}
    has_bridge = _has_bridge(settings)
    text = TELEMETRY.format(
        directory=_quoted(layout.root / "telemetry"),
        pod_receiver=_POD_RECEIVER.format(gateway=settings.gateway) if has_bridge else "",
        pod_processor=_pod_processor(layout, settings) if settings.node else "",
        receivers="otlp, otlp/pods" if has_bridge else "otlp",
        processors="memory_limiter, k8s_attributes" if settings.node else "memory_limiter",
        metrics_exporter="debug" if "metrics" in left_out else "otlp_http/metrics",
    )
    return _written(layout, layout.root / "telemetry.yaml", text)


def _has_bridge(settings: ClusterSettings) -> bool:
    return settings.node and os.geteuid() == 0  # a rootless node forwards its pods' connections to loopback


def _pod_processor(layout: Layout, settings: ClusterSettings) -> str:
    return _POD_PROCESSOR.format(
        kubeconfig=_quoted(layout.root / _KUBECONFIG),
        gateway=settings.gateway,
        jobs=", ".join((*JOB_NAMES, "pods")),
        relayed="" if _has_bridge(settings) else f"      relayed_pod_network: {settings.pod_cidr}\n",
    )


def verification_flags(layout: Layout) -> list[str]:
    """Return the collector's flags that add the check of senders to the pipelines of ``telemetry.yaml`` without one."""
    try:
        added = _missing_verification(layout, load_settings(layout) or ClusterSettings(node=False))
    except TypeError:  # ``telemetry_warning`` says so
        return []
    return ["--config", f"yaml:{json.dumps(added, ensure_ascii=False)}"] if added else []


def telemetry_warning(layout: Layout, settings: ClusterSettings) -> str:
    """Return a warning if the check of senders cannot be added to the user's own ``telemetry.yaml``; else ""."""
    if settings.joined or "telemetry" in (*settings.without, *settings.displaced):
        return ""
    try:
        _missing_verification(layout, settings)
    except TypeError as error:
        return (
            f"{layout.root / 'telemetry.yaml'}: {error}, so a pod may be able to send telemetry in the name of "
            "another pod or of the cluster: write the pipelines out, without references"
        )
    return ""


def _missing_verification(layout: Layout, settings: ClusterSettings) -> JSONObject:
    try:
        config = yamlio.load(presence.read_settings(layout.root / "telemetry.yaml") or b"", [])
    except ConfigError, yamlio.YAMLError, UnicodeError:  # the collector says what is wrong with it, and does not start
        return {}
    processor = yamlio.load(_pod_processor(layout, settings))["k8s_attributes"]
    return added_verification(config or {}, processor) if settings.node else {}


def relocate_telemetry(old: Layout, new: Layout) -> None:
    """Rewrite the paths in a copied ``telemetry.yaml`` from the ``old`` data directory to the ``new`` one."""
    path = new.root / "telemetry.yaml"
    if presence.exists(path):
        text = path.read_bytes()
        for name in ("telemetry", _KUBECONFIG):
            text = text.replace(_quoted(old.root / name).encode(), _quoted(new.root / name).encode())
        write_atomic(path, text, mode=0o600)


def _former_place(layout: Layout) -> Layout | None:
    """Return where the data directory was before it was moved or copied, if ``telemetry.yaml`` still points there."""
    for name, tail in (("telemetry.yaml", _KUBECONFIG), (POD_LOGS_FILE, "telemetry/pod-logs")):
        if root := _root_named_in(layout.root / name, tail):
            return None if root == layout.root else Layout(root)
    # This path alone may also be the user's choice of another disk.
    root = _root_named_in(layout.root / "telemetry.yaml", "telemetry")
    return Layout(root) if root and not root.exists() and (layout.root / "telemetry/explorer.db").exists() else None


def _root_named_in(file: Path, tail: str) -> Path | None:
    """Return the start of the first quoted path in a collector's configuration that ends with ``tail``."""
    text = file.read_bytes().decode(errors="replace") if file.exists() else ""
    # a line such as directory: "/var/lib/sextant/telemetry"
    found = re.search(rf'"(/(?:[^"\\\n]|\\["\\])*)/{re.escape(tail)}"', text)
    return Path(json.loads(f'"{found[1]}"', strict=False).replace("$$", "$")) if found else None


def _quoted(path: Path) -> str:
    return json.dumps(str(path).replace("$", "$$"), ensure_ascii=False)


def metrics_configuration(layout: Layout, *, has_kube_state: bool = True, has_credentials: bool = True) -> Path:
    """Write the metrics server's files. Without ``has_credentials`` of its own, it uses the data directory's."""
    settings = load_settings(layout)
    assert settings is not None, "written by 'up' before anything starts"
    configs = cluster_jobs(layout, settings.port, has_kube_state=has_kube_state)
    jobs = orjson.dumps({"scrape_configs": configs}, option=orjson.OPT_INDENT_2)
    (layout.root / "metrics").mkdir(mode=0o700, exist_ok=True)
    write_if_changed(layout.root / "metrics" / "cluster-jobs.json", jobs)
    _written(layout, layout.root / "metrics" / "cluster-alerts.yaml", ALERTS_FILE.read_text(encoding="utf-8"))
    text = METRICS if has_credentials else METRICS.replace("run/credentials/metrics/", "")
    return _written(layout, layout.root / "metrics.yaml", text)


def put_back_previous(layout: Layout) -> list[str]:
    """Undo the last replacement of each default file, unless the user has edited it since. Return what to tell."""
    lines = []
    for name in ("telemetry.yaml", "metrics.yaml", "metrics/cluster-alerts.yaml"):
        if not (previous := _previous(path := layout.root / name)).exists():
            continue
        if path.exists() and not _is_unedited(path.read_bytes().decode(errors="replace"), path.parent):
            lines.append(f"warning: {path} was edited and stays; if the earlier version refuses it, use {previous}")
        else:
            previous.replace(path)
            lines.append(f"put back: {path}")
    return lines


def _previous(path: Path) -> Path:
    return path.with_name(f"{path.name}.previous")


def _keep_previous(layout: Layout, path: Path, text: str) -> None:
    """Keep the file that this build first replaces, which is the earlier build's. Later ones are its own."""
    replacer = layout.run / f"{path.name}.replaced-by"
    if _previous(path).exists() and replacer.exists() and replacer.read_text() == code_fingerprint():
        return
    write_atomic(_previous(path), text.encode(), mode=0o600)
    layout.run.mkdir(mode=0o700, exist_ok=True)
    write_atomic(replacer, code_fingerprint())


def _written(layout: Layout, path: Path, default: str) -> Path:
    """Write a default configuration file unless the user has edited it, and return its path. A replaced one is kept."""
    wanted = marked(default, path.parent)
    try:
        content = presence.read_settings(path)
    except ConfigError:  # the system that reads it says so, and does not start
        return path
    present = None if content is None else content.decode(errors="replace")
    if present is None or (present != wanted and _is_unedited(present, path.parent)):
        if present is not None:
            _keep_previous(layout, path, present)
        write_atomic(path, wanted.encode(), mode=0o600)
    return path


def marked(text: str, root: Path) -> str:
    """Return a default file's text below the line by which a later start can tell that it is unedited."""
    return _MARK.format(digest_of(text, root)) + text


def _is_unedited(text: str, root: Path) -> bool:
    return text == marked(text.partition("\n")[2], root)


def digest_of(text: str, root: Path) -> str:
    """Hash a configuration file's text, ignoring the data directory's path, to detect edits by the user."""
    return hashlib.sha256(text.replace(_quoted(root)[:-1], '"DATA').encode()).hexdigest()[:16]
