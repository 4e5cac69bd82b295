"""What a parsed pod carries about devices: the names of its claims, and which nodes can serve them."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject

if TYPE_CHECKING:  # reading a pod or a configuration does not load numpy
    import numpy as np
    from numpy.typing import NDArray

    Refusals = Sequence[tuple[str, NDArray[np.bool_]]]
    """Reasons, each with the mask of the nodes that it applies to."""

PLUGIN_NAME = "DynamicResources"
NOT_AVAILABLE = "resourceclaim not available on the node"


class PodClaim(NamedTuple):
    """An entry of a pod's ``spec.resourceClaims``. ``claim_name`` is empty until a template's claim is created."""

    name: str
    claim_name: str
    template_name: str


def pod_claims(spec: JSONMapping, status: JSONMapping) -> Iterator[PodClaim]:
    """Yield a pod's claims, except those whose status says that none is needed."""
    generated = {entry["name"]: entry.get("resourceClaimName") for entry in status.get("resourceClaimStatuses") or ()}
    for entry in spec["resourceClaims"]:
        claim_name = entry.get("resourceClaimName") or generated.get(entry["name"], "")
        if claim_name is not None:
            yield PodClaim(entry["name"], claim_name, entry.get("resourceClaimTemplateName") or "")


class Variant(NamedTuple):
    """Nodes on which the same extended resources of a pod come from devices, and the claim for those, if any."""

    nodes: NDArray[np.bool_]
    claim: JSONObject | None = None
    pod_status: JSONObject | None = None


@dataclass(frozen=True, slots=True, eq=False)
class DeviceNeeds:
    """Which nodes can serve a pod's claims, as of one scheduling attempt."""

    refusal: str = ""
    """Why no node can."""
    awaits_claims: bool = False
    """Whether the refusal is that a claim does not exist."""
    rejections: Refusals = ()
    errors: Refusals = ()
    preferences: NDArray[np.float64] | None = None
    """For each node, how early in ``firstAvailable`` its devices are."""
    extended_resources: Sequence[str] = ()
    """The pod's extended resources that a DeviceClass provides. NodeResourcesFit leaves them to DynamicResources."""
    variants: Sequence[Variant] = ()
