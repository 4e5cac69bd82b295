"""What the API server does so that the mesh's stored objects keep their effect."""

import logging
from typing import Final

from sextant.api._ingress_annotations import SHARED_SECRET_FIRST, STAND_IN
from sextant.apimachinery import meta
from sextant.apimachinery.status import suppress_status
from sextant.apiserver.admission.chain import CREATE, AdmissionRequest, BasePlugin, only_for
from sextant.apiserver.admission.listers import ObjectLister
from sextant.apiserver.objects.resources import ResourceRegistry
from sextant.apiserver.persistence.keys import resource_prefix
from sextant.client.resources import INGRESSES
from sextant.cluster.bundled.parts import MESH_CRDS
from sextant.cluster.ports import INGRESS_NAMESPACE
from sextant.foundation.jsonio import JSONObject
from sextant.store.engine import Engine, RangeRequest, prefix_end

_PROTECTING_KINDS: Final = (
    *("AuthorizationPolicy", "PeerAuthentication", "RequestAuthentication"),
    *("BackendTLSPolicy", "DestinationRule", "EnvoyFilter", "Sidecar", "WasmPlugin"),
)
"""The mesh's kinds that can restrict access or demand TLS."""

logger = logging.getLogger("sextant.cluster")


async def protecting_definitions(engine: Engine, stored_names: list[str]) -> list[JSONObject]:
    """Return the bundled definitions of the protecting kinds that have objects, but no CRD among ``stored_names``."""
    from sextant.mesh.model.kinds import definitions

    needed = []
    for kind in _PROTECTING_KINDS:
        crd = definitions()[kind]
        prefix = resource_prefix(crd["spec"]["group"], crd["spec"]["names"]["plural"], built_in=False)
        objects = await engine.range(RangeRequest(prefix, prefix_end(prefix), count_only=True))
        if objects.count and meta.name(crd) not in stored_names:
            logger.warning("%s is served despite --disable %s, since its objects protect traffic", kind, MESH_CRDS)
            needed.append(crd)
    return needed


async def annotate_early_ingresses(registry: ResourceRegistry) -> None:
    """Annotate the Ingresses of a store that 0.1.0 has left, so that the gateway serves them as that release did."""
    objects = ObjectLister(registry)
    store = registry.store_of(INGRESSES.group, INGRESSES.plural)

    async def transform(live: JSONObject | None) -> JSONObject:
        assert live is not None
        annotations = {**await _early_annotations(objects, live), **meta.annotations(live)}
        return {**live, "metadata": {**live["metadata"], "annotations": annotations}}

    for ingress in (await store.list())["items"]:
        if await _early_annotations(objects, ingress):
            with suppress_status(404):
                await store.update(meta.namespace(ingress), meta.name(ingress), transform)


class EarlyIngressDefaults(BasePlugin):
    """Annotates new Ingresses like ``annotate_early_ingresses``, in a cluster with the defaults of 0.1.0."""

    name = "EarlyIngressDefaults"

    def __init__(self, registry: ResourceRegistry) -> None:
        self._objects = ObjectLister(registry)

    @only_for("ingresses.networking.k8s.io", on=[CREATE])
    async def mutate(self, request: AdmissionRequest) -> None:
        ingress = request.subject
        if added := await _early_annotations(self._objects, ingress):
            ingress["metadata"]["annotations"] = {**added, **meta.annotations(ingress)}


async def _early_annotations(objects: ObjectLister, ingress: JSONObject) -> dict[str, str]:
    spec = ingress.get("spec") or {}
    if meta.annotations(ingress).get("kubernetes.io/ingress.class", spec.get("ingressClassName")) == "nginx":
        return {STAND_IN: "false"}
    for entry in spec.get("tls") or ():
        if await objects.find("", "secrets", INGRESS_NAMESPACE, entry.get("secretName", "")):
            return {SHARED_SECRET_FIRST: "true"}
    return {}
