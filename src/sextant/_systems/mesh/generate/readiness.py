"""Tells an injected proxy how many clusters and listeners it should have, so it can tell whether it lacks any.

Envoy's counters show that something was once rejected, but not whether that has been mended since.
"""

from typing import Final

from sextant._systems.mesh.generate.ingress_filters import CONTROL_PLANE
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.xds.documents import resource
from sextant._systems.mesh.xds.resources import Collection, shared_collection

READINESS_LAYER: Final = "readiness"


@derived
def with_expected_counts(_world: World, layers: Collection, clusters: int, listeners: int) -> Collection:
    """Add the runtime layer that ``assets/readiness.lua`` reads to a workload's other ``layers``."""
    counts = {"mesh.expected": f"clusters={clusters};listeners={listeners}"}
    # A gateway's password checks are retried while the control plane restarts, and Envoy would allow three at a time.
    retries = {f"circuit_breakers.{CONTROL_PLANE}.default.max_retries": 1024}
    layer = resource("Runtime", {"name": READINESS_LAYER, "layer": {**counts, **retries}})
    return shared_collection(Collection({**layers.resources, READINESS_LAYER: layer}))
