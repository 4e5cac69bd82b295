"""Installs the ingress gateway on demand: when the first Ingress without a class, or with class ``istio``, appears.

A cluster without such an Ingress runs no proxy. An Ingress that cannot be served gets a warning event that says why.
"""

import asyncio

from sextant.apimachinery import meta
from sextant.client import resources
from sextant.client.cache.informer import SharedInformer
from sextant.client.controller.runner import Result, Runner
from sextant.client.events import EventRecorder
from sextant.client.rest import RestClient
from sextant.cluster import ports
from sextant.cluster.bundled.objects import ensure_bundled
from sextant.foundation.jsonio import JSONObject
from sextant.node.net.localports import PORTS_ANNOTATION

CLASS = "istio"
CONTROLLER = "istio.io/ingress-controller"
DEFAULT_CLASS = "ingressclass.kubernetes.io/is-default-class"
HTTP_PORT, HTTPS_PORT = ports.INGRESS_HTTP_PORT, ports.INGRESS_HTTPS_PORT
_NAMESPACE, _GATEWAY = ports.INGRESS_NAMESPACE, ports.INGRESS_GATEWAY
_CLASS_GRACE_SECONDS = 5.0  # a chart may create an Ingress just before its class


class IngressInstaller:
    """Watches Ingresses and creates the IngressClass and the gateway that they need."""

    def __init__(self, client: RestClient, *, has_mesh: bool) -> None:
        self._client = client
        self._has_mesh = has_mesh
        self._events = EventRecorder(client, "ingress-installer")
        self._ingresses = SharedInformer(client, resources.INGRESSES)
        self._runner = Runner("ingress-installer", self._sync, client.clock)
        self._runner.watch(self._ingresses, when=_is_new_or_changed)
        self._awaiting_class: set[str] = set()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            for part in (self._events, self._ingresses, self._runner):
                tasks.create_task(part.run())

    async def _sync(self, key: str) -> Result | None:
        has_waited = key in self._awaiting_class
        self._awaiting_class.discard(key)
        if (ingress := self._ingresses.store.get(key)) is None:
            return None
        classes = {meta.name(found): found for found in (await self._client.list(resources.INGRESSCLASSES))["items"]}
        legacy_class = meta.annotations(ingress).get("kubernetes.io/ingress.class")
        name = legacy_class or ingress["spec"].get("ingressClassName")
        if name == CLASS or (not name and classes.keys() <= {CLASS}):
            await self._serve(ingress, is_only_class=classes.keys() <= {CLASS})
        elif name and not legacy_class and name not in classes:
            if not has_waited:
                self._awaiting_class.add(key)
                return Result(after=_CLASS_GRACE_SECONDS)
            message = f"there is no IngressClass {name!r}; the bundled gateway serves the class {CLASS!r}"
            self._events.warning(ingress, "UnknownIngressClass", message)
        return None

    async def _serve(self, ingress: JSONObject, *, is_only_class: bool) -> None:
        if problem := self._problem():
            self._events.warning(ingress, "NoIngressController", f"this Ingress is not served: {problem}")
            return
        ingress_class = {
            "metadata": {"name": CLASS, "annotations": {DEFAULT_CLASS: str(is_only_class).lower()}},
            "spec": {"controller": CONTROLLER},
        }
        await ensure_bundled(self._client, resources.INGRESSCLASSES, ingress_class)
        await ensure_bundled(self._client, resources.NAMESPACES, {"metadata": {"name": _NAMESPACE}})
        stored = {
            manifest["kind"]: await ensure_bundled(self._client, _RESOURCES[manifest["kind"]], manifest)
            for manifest in _gateway_manifests()
        }
        if PORTS_ANNOTATION in meta.annotations(stored["Service"]):
            self._events.normal(ingress, "Sync", f"served at http://{meta.name(ingress)}.localhost:{HTTP_PORT}")

    def _problem(self) -> str:
        if not self._has_mesh:
            return "the cluster runs without its mesh system"
        from sextant.mesh.inject.image import ImageError, find_envoy

        try:
            find_envoy()
        except ImageError as error:
            return str(error)
        return ""


_RESOURCES = {
    resource.kind: resource
    for resource in (
        resources.ROLES,
        resources.ROLEBINDINGS,
        resources.SERVICEACCOUNTS,
        resources.SERVICES,
        resources.DEPLOYMENTS,
    )
}


def _is_new_or_changed(old: JSONObject | None, new: JSONObject | None) -> bool:
    return new is not None and (old is None or old["spec"] != new["spec"])


def _gateway_manifests() -> list[JSONObject]:
    """Return Istio's ingress gateway, reachable at its cluster IP and on this machine's loopback only."""
    from sextant.mesh.inject.gateways import classic_gateway
    from sextant.mesh.model.ingress import LOCALHOST_NAMES_LABEL

    manifests = classic_gateway(_GATEWAY, _NAMESPACE, "LoadBalancer")
    for manifest in manifests:
        if manifest["kind"] == "Service":
            annotations = {PORTS_ANNOTATION: f"80:{HTTP_PORT},443:{HTTPS_PORT}"}
            manifest["metadata"] = {**manifest["metadata"], "annotations": annotations}
            manifest["spec"]["allocateLoadBalancerNodePorts"] = False
        elif manifest["kind"] == "Deployment":
            manifest["spec"]["template"]["metadata"]["labels"][LOCALHOST_NAMES_LABEL] = "true"
    return manifests
