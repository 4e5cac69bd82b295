"""Chooses whether a machine's kubeconfigs name its API balancer or an API server."""

from sextant._cluster.layout import Layout
from sextant._cluster.settings import LOOPBACK, ClusterSettings, supervisor_pid
from sextant._shared.kube.client.kubeconfig import load_file, write


def client_url(layout: Layout, settings: ClusterSettings) -> str:
    """Return the URL for this machine's kubeconfigs. It is the balancer's only if a supervisor runs one."""
    if settings.has_balancer and supervisor_pid(layout) is not None:
        return f"https://{LOOPBACK}:{settings.balancer_port}"
    return settings.server_url


def redirect_worker(layout: Layout, settings: ClusterSettings) -> None:
    """Write ``client_url`` into the kubeconfigs of a machine that joined as a node."""
    url = client_url(layout, settings)
    for path in (layout.kubeconfig, layout.node / "kubeconfig"):
        config = load_file(path) if path.exists() else None
        if config is not None and (cluster := config.clusters.get("sextant")) and cluster.get("server") != url:
            cluster["server"] = url
            write(path, config)
