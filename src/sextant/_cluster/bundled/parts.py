"""The table of bundled parts: what a cluster has from the start, and a user may replace with other software.

Each part steps aside for what the user installs, or an event says who holds its place. ``up --disable`` turns it off.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

CLUSTER_DNS: Final = "cluster-dns"
FLOWS: Final = "flows"
INGRESS: Final = "ingress"
KUBE_STATE_METRICS: Final = "kube-state-metrics"
LOCAL_STORAGE: Final = "local-storage"
MESH_CRDS: Final = "mesh-crds"
METRICS_SERVER: Final = "metrics-server"
MONITORING_CRDS: Final = "monitoring-crds"
NETWORK_POLICY: Final = "network-policy"
POD_LOGS: Final = "pod-logs"
POD_NETWORK: Final = "pod-network"
SERVICE_LB: Final = "servicelb"
NODE_PARTS: Final = frozenset({CLUSTER_DNS, FLOWS, NETWORK_POLICY, POD_NETWORK, SERVICE_LB})
"""The parts that run on every node."""


@dataclass(frozen=True, slots=True)
class BundledPart:
    """A part of the cluster that ``up --disable NAME`` turns off."""

    name: str
    summary: str
    k3s_name: str = ""
    """The name of k3s's counterpart, if it differs. The flag accepts it too."""


PARTS: Final = (
    BundledPart(CLUSTER_DNS, "the DNS server behind the Service kube-dns", k3s_name="coredns"),
    BundledPart(FLOWS, "the recording of pods' connections and failed lookups"),
    BundledPart(INGRESS, "the ingress gateway and its IngressClass", k3s_name="traefik"),
    BundledPart(KUBE_STATE_METRICS, "the metrics of API objects"),
    BundledPart(LOCAL_STORAGE, "the default StorageClass"),
    BundledPart(MESH_CRDS, "the kinds of Istio and of the Gateway API"),
    BundledPart(METRICS_SERVER, "the resource metrics API, metrics.k8s.io"),
    BundledPart(MONITORING_CRDS, "the kinds ServiceMonitor, PodMonitor and PrometheusRule"),
    BundledPart(NETWORK_POLICY, "the enforcement of NetworkPolicies"),
    BundledPart(POD_LOGS, "the storage of pods' output"),
    BundledPart(POD_NETWORK, "the bridge that connects the pods", k3s_name="flannel"),
    BundledPart(SERVICE_LB, "the load balancer of Services"),
)


def canonical_names(names: Iterable[str]) -> tuple[str, ...]:
    """Return the parts' own names, sorted and each once. Letter case, surrounding space and empty names are ignored.

    Raises:
        ValueError: a name is not in the table.

    """
    spellings = {spelling: part.name for part in PARTS for spelling in (part.name, part.k3s_name) if spelling}
    given = [name.strip().lower() for name in names if name.strip()]
    if unknown := [name for name in given if name not in spellings]:
        valid = ", ".join(part.name for part in PARTS)
        raise ValueError(f"there is no bundled part {unknown[0]!r} (valid values: {valid})")
    return tuple(sorted({spellings[name] for name in given}))
