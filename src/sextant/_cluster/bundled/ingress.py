"""Installs the ingress gateway on demand: when the first Ingress that it would serve appears.

That is one without a class, with class ``istio``, or with class ``nginx`` while there is no IngressClass of that name.
A cluster without such an Ingress runs no proxy. An Ingress that cannot be served gets a warning event that says why.
"""

import asyncio

from sextant._cluster import ports
from sextant._cluster.bundled.gateway_additions import (
    ensure_default_certificate,
    ensure_local_ports,
    pin_to_control_plane,
)
from sextant._cluster.bundled.node_role import CONTROL_PLANE_LABEL
from sextant._cluster.bundled.objects import ensure_bundled, is_bundled
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.cache.informer import SharedInformer
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.ingress_annotations import STAND_IN
from sextant._shared.kube.kinds.loadbalancers import PUBLISHED_PORTS_ANNOTATION
from sextant._systems.kubernetes.node.net.localports import PORTS_ANNOTATION

CLASS = "istio"
NGINX_CLASS = "nginx"
CONTROLLER = "istio.io/ingress-controller"
DEFAULT_CLASS = "ingressclass.kubernetes.io/is-default-class"
HTTP_PORT, HTTPS_PORT = ports.INGRESS_HTTP_PORT, ports.INGRESS_HTTPS_PORT
_NAMESPACE, _GATEWAY = ports.INGRESS_NAMESPACE, ports.INGRESS_GATEWAY
_CLASS_ANNOTATION = "kubernetes.io/ingress.class"
_CLASS_GRACE_SECONDS = 5.0  # a chart may create an Ingress just before its class


class IngressInstaller:
    """Watches Ingresses and creates the IngressClass and the gateway that they need.

    ``is_entrance`` says that outside clients enter by this control plane's node, one of several. Only a gateway there
    sees their addresses.
    """

    def __init__(self, client: RestClient, *, has_mesh: bool, has_node: bool = True, is_entrance: bool = False) -> None:
        self._is_entrance = is_entrance
        self._client = client
        self._has_mesh = has_mesh
        self._has_node = has_node
        self._events = EventRecorder(client, "ingress-installer")
        self._ingresses = SharedInformer(client, resources.INGRESSES)
        self._runner = Runner("ingress-installer", self._sync, client.clock)
        self._runner.watch(self._ingresses, when=_is_new_or_changed)
        self._classes = SharedInformer(client, resources.INGRESSCLASSES)
        self._runner.watch(self._classes, self._nginx_keys, when=_is_nginx_class_added_or_deleted)
        self._standing_in: set[str] = set()
        self._awaiting_class: set[str] = set()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            for part in (self._events, self._ingresses, self._classes, self._runner):
                tasks.create_task(part.run())

    def _nginx_keys(self, _ingress_class: JSONObject) -> list[str]:
        return [meta.key_of(ingress) for ingress in self._ingresses.store.list() if _class_of(ingress) == NGINX_CLASS]

    async def _sync(self, key: str) -> Result | None:
        has_waited = key in self._awaiting_class
        self._awaiting_class.discard(key)
        if (ingress := self._ingresses.store.get(key)) is None:
            self._standing_in.discard(key)
            return None
        classes = {meta.name(found): found for found in (await self._client.list(resources.INGRESSCLASSES))["items"]}
        name, is_only_class = _class_of(ingress), classes.keys() <= {CLASS}
        if name == CLASS or (not name and is_only_class):
            await self._serve(ingress, is_only_class=is_only_class)
        elif name == NGINX_CLASS and name in classes and key in self._standing_in:
            self._standing_in.discard(key)
            self._events.normal(ingress, "Sync", f"left to the controller of the IngressClass {name!r}")
        elif name and name not in classes:
            if not has_waited and not (name == NGINX_CLASS and CLASS in classes):
                self._awaiting_class.add(key)
                return Result(after=_CLASS_GRACE_SECONDS)
            if name == NGINX_CLASS and meta.annotations(ingress).get(STAND_IN) == "false":
                message = f"there is no IngressClass {name!r}; without the annotation {STAND_IN}, the gateway serves it"
                self._events.warning(ingress, "UnknownIngressClass", message)
            elif name == NGINX_CLASS:
                self._standing_in.add(key)
                await self._serve(ingress, is_only_class=is_only_class)
            elif _CLASS_ANNOTATION not in meta.annotations(ingress):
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
        stored_class = await ensure_bundled(self._client, resources.INGRESSCLASSES, ingress_class)
        is_standing_in = _class_of(ingress) == NGINX_CLASS
        if is_standing_in and not is_bundled(stored_class):
            self._events.warning(ingress, "UnknownIngressClass", f"there is no IngressClass {NGINX_CLASS!r}")
            return
        if not _class_of(ingress) and meta.annotations(stored_class).get(DEFAULT_CLASS) != "true":
            message = f"it names no class, and the IngressClass {CLASS!r} is not the default"
            self._events.warning(ingress, "UnknownIngressClass", message)
            return
        await ensure_bundled(self._client, resources.NAMESPACES, {"metadata": {"name": _NAMESPACE}})
        stored = {
            manifest["kind"]: await ensure_bundled(self._client, _RESOURCES[manifest["kind"]], manifest)
            for manifest in _gateway_manifests()
        }
        await ensure_default_certificate(self._client)
        if self._is_entrance and any(key.endswith("-source-range") for key in meta.annotations(ingress)):
            await pin_to_control_plane(self._client, stored["Deployment"])
        if await ensure_local_ports(self._client, stored["Service"]):
            note = f" by the bundled gateway, until there is an IngressClass {NGINX_CLASS!r}" if is_standing_in else ""
            self._events.normal(ingress, "Sync", f"served at http://{meta.name(ingress)}.localhost:{HTTP_PORT}{note}")

    def _problem(self) -> str:
        if not self._has_mesh:
            return "the cluster runs without its mesh system"
        if not self._has_node:
            return "the control plane runs without a node, so a gateway cannot reach its mesh system"
        from sextant._systems.mesh.inject.image import ImageError, find_envoy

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


def _class_of(ingress: JSONObject) -> str:
    return meta.annotations(ingress).get(_CLASS_ANNOTATION) or ingress["spec"].get("ingressClassName") or ""


def _is_new_or_changed(old: JSONObject | None, new: JSONObject | None) -> bool:
    return old is None or new is None or (old["spec"], meta.annotations(old)) != (new["spec"], meta.annotations(new))


def _is_nginx_class_added_or_deleted(old: JSONObject | None, new: JSONObject | None) -> bool:
    return [meta.name(state) for state in (old, new) if state is not None] == [NGINX_CLASS]


def _gateway_manifests() -> list[JSONObject]:
    """Return Istio's ingress gateway.

    It prefers a control plane's node. That one has the published address, and only its pods see a client's address.
    """
    from sextant._systems.mesh.inject.gateways import classic_gateway
    from sextant._systems.mesh.model.ingress import LOCALHOST_NAMES_LABEL

    manifests = classic_gateway(_GATEWAY, _NAMESPACE, "LoadBalancer")
    for manifest in manifests:
        if manifest["kind"] == "Service":
            annotations = {PORTS_ANNOTATION: f"80:{HTTP_PORT},443:{HTTPS_PORT}", PUBLISHED_PORTS_ANNOTATION: "80,443"}
            manifest["metadata"] = {**manifest["metadata"], "annotations": annotations}
            manifest["spec"]["allocateLoadBalancerNodePorts"] = False
        elif manifest["kind"] == "Deployment":
            manifest["spec"]["template"]["metadata"]["labels"][LOCALHOST_NAMES_LABEL] = "true"
            term = {"matchExpressions": [{"key": CONTROL_PLANE_LABEL, "operator": "Exists"}]}
            preferred = {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": term}]}
            manifest["spec"]["template"]["spec"]["affinity"] = {"nodeAffinity": preferred}
    return manifests
