"""Tells an injected proxy how many clusters and listeners it should have, so it can tell whether it lacks any.

Envoy's counters show that something was once rejected, but not whether that has been mended since.
"""

from typing import Final

from sextant.mesh.model.graph import derived
from sextant.mesh.model.push_context import World
from sextant.mesh.xds.documents import resource
from sextant.mesh.xds.resources import Collection, shared_collection

READINESS_LAYER: Final = "readiness"


@derived
def with_expected_counts(_world: World, layers: Collection, clusters: int, listeners: int) -> Collection:
    """Add the runtime layer that ``assets/readiness.lua`` reads to a workload's other ``layers``."""
    counts = {"mesh.expected": f"clusters={clusters};listeners={listeners}"}
    layer = resource("Runtime", {"name": READINESS_LAYER, "layer": counts})
    return shared_collection(Collection({**layers.resources, READINESS_LAYER: layer}))
