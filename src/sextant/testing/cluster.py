"""A test cluster in the caller's event loop."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.simulation.cluster import ADMIN, MASTERS, Cluster, ClusterOptions
from sextant._tools.simulation.nodes import NodeSpec, Taint, default_nodes, load_nodes
from sextant._tools.simulation.outcomes import PodRule, load_pod_rules
from sextant._tools.simulation.settling import NotSettledError

__all__ = [
    "ADMIN",
    "MASTERS",
    "Cluster",
    "ClusterOptions",
    "JSONObject",
    "NodeSpec",
    "NotSettledError",
    "PodRule",
    "Taint",
    "default_nodes",
    "load_nodes",
    "load_pod_rules",
]
