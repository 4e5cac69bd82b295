"""What the API server does so that the mesh's stored objects keep their effect."""

import logging
from typing import Final

from sextant._cluster.bundled.parts import MESH_CRDS
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._systems.etcd.engine import Engine, RangeRequest, prefix_end
from sextant._systems.kubernetes.apiserver.persistence.keys import resource_prefix

_PROTECTING_KINDS: Final = (
    *("AuthorizationPolicy", "PeerAuthentication", "RequestAuthentication"),
    *("BackendTLSPolicy", "DestinationRule", "EnvoyFilter", "Sidecar", "WasmPlugin"),
)
"""The mesh's kinds that can restrict access or demand TLS."""

logger = logging.getLogger("sextant.cluster")


async def protecting_definitions(engine: Engine, stored_names: list[str]) -> list[JSONObject]:
    """Return the bundled definitions of the protecting kinds that have objects, but no CRD among ``stored_names``."""
    from sextant._systems.mesh.model.kinds import definitions

    needed = []
    for kind in _PROTECTING_KINDS:
        crd = definitions()[kind]
        prefix = resource_prefix(crd["spec"]["group"], crd["spec"]["names"]["plural"], built_in=False)
        objects = await engine.range(RangeRequest(prefix, prefix_end(prefix), count_only=True))
        if objects.count and meta.name(crd) not in stored_names:
            logger.warning("%s is served despite --disable %s, since its objects protect traffic", kind, MESH_CRDS)
            needed.append(crd)
    return needed
