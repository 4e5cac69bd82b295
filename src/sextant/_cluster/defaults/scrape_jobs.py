"""The jobs that scrape a cluster's own components, labelled as kube-prometheus' dashboards and rules expect."""

from pathlib import Path
from typing import Final

from sextant._cluster.defaults import alertmanager
from sextant._cluster.etcd_metrics_port import metrics_port
from sextant._cluster.layout import Layout
from sextant._cluster.roles import credentials_directory
from sextant._cluster.settings import ClusterSettings, load_settings
from sextant._shared.foundation.formats.jsonio import JSONObject

ADDRESS: Final = "127.0.0.1:9090"
_NODE: Final = "__meta_kubernetes_node_name"
_CADVISOR: Final = {"scrape_interval": "30s"}
"""The interval of kube-prometheus, for the costliest page. The console's rate windows allow for it."""
_CONTROL_PLANE: Final = (
    ("apiserver", "drop", "(scheduler|workqueue|rest_client)_.*"),
    ("kube-controller-manager", "keep", "(workqueue|rest_client|process)_.*"),
    ("kube-scheduler", "keep", "(scheduler|process)_.*"),
)
"""The control plane's jobs. One process exposes the metrics of all three."""
JOB_NAMES: Final = (
    *(name for name, _, _ in _CONTROL_PLANE),
    *("kubelet", "kube-state-metrics", "prometheus", "etcd", "alertmanager"),
)
"""The values of the label ``job`` that these jobs write."""
FALLBACK_JOBS: Final = (*(name for name in JOB_NAMES if name != "prometheus"), "kubelet/cadvisor")
"""The jobs that give way to a user's. Another job ``prometheus`` would scrape another server."""


def cluster_jobs(layout: Layout, port: int, *, has_kube_state: bool = True) -> list[JSONObject]:
    """Return the jobs. With several control planes, this machine's own systems get the label ``control_plane``."""
    server, settings = f"127.0.0.1:{port}", load_settings(layout) or ClusterSettings()
    own = {"control_plane": settings.effective_node_name} if settings.ha else {}
    files = {"ca_file": "ca.crt", "cert_file": "client.crt", "key_file": "client.key"}
    access = {"scheme": "https", "tls_config": {key: str(_credentials(layout) / name) for key, name in files.items()}}
    control_plane = [
        _static(
            name,
            server,
            own,
            metric_relabel_configs=[{"source_labels": ["__name__"], "action": action, "regex": regex}],
        )
        for name, action, regex in _CONTROL_PLANE
    ]
    kubelets = [_kubelet(layout, server, "/metrics"), _kubelet(layout, server, "/metrics/cadvisor") | _CADVISOR]
    return [
        *(job | access for job in (*control_plane, *kubelets)),
        *([_static("kube-state-metrics", ADDRESS, {}, metrics_path="/metrics/kube-state")] if has_kube_state else []),
        _static("prometheus", ADDRESS, own),
        *([_static("etcd", f"127.0.0.1:{metrics_port(layout)}", own)] if settings.ha else []),
        *([_static("alertmanager", alertmanager.ADDRESS, own)] if settings.runs_optional("alertmanager") else []),
    ]


def _credentials(layout: Layout) -> Path:
    return credentials_directory(layout, "metrics").absolute()


def _static(name: str, address: str, labels: dict[str, str], **settings: object) -> JSONObject:
    return {"job_name": name, "static_configs": [{"targets": [address], "labels": labels}], **settings}


def _kubelet(layout: Layout, server: str, path: str) -> JSONObject:
    """Return the scrape job for the kubelets' metrics ``path``.

    It goes through the node proxy of the API server at ``server``, so one certificate works for all nodes.
    """
    labels = {
        "__address__": server,
        "__metrics_path__": f"/api/v1/nodes/$1/proxy{path}",
        "job": "kubelet",
        "metrics_path": path,
        "node": "$1",
        "instance": "$1",
    }
    return {
        "job_name": f"kubelet{path.removeprefix('/metrics')}",
        "honor_labels": True,
        "kubernetes_sd_configs": [{"role": "node", "kubeconfig_file": str(_credentials(layout) / "kubeconfig")}],
        "relabel_configs": [
            {"source_labels": [_NODE], "target_label": name, "replacement": value} for name, value in labels.items()
        ],
    }
