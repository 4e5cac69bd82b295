"""Assumptions about what a snapshot lacks. Each is the one that raises no alarm, and leaves a caveat when used."""

from collections.abc import Collection
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.resources import CONFIGMAPS, PODS, SECRETS, ResourceType
from sextant._systems.kubernetes.apiserver.admission.chain import AdmissionRequest, BasePlugin
from sextant._systems.kubernetes.apiserver.admission.listers import ObjectLister
from sextant._systems.kubernetes.apiserver.admission.plugins.expansion import PersistentVolumeClaimResize
from sextant._systems.kubernetes.apiserver.admission.plugins.namespace import NamespaceLifecycle
from sextant._systems.kubernetes.apiserver.admission.plugins.priority import SYSTEM_CLASSES, Priority
from sextant._systems.kubernetes.apiserver.admission.plugins.runtimeclass import RuntimeClass
from sextant._systems.kubernetes.apiserver.admission.plugins.serviceaccount import ServiceAccount
from sextant._systems.kubernetes.apiserver.objects.resources import ResourceRegistry
from sextant._systems.kubernetes.apiserver.server import ApiServer
from sextant._tools.plan import gaps
from sextant._tools.plan.caveats import Caveat, SkippedCheck
from sextant._tools.plan.copy.mirror import Mirror
from sextant._tools.plan.copy.mutations import ReplayedMutations
from sextant._tools.plan.model import Snapshot
from sextant._tools.plan.observations import Observations

_REFERENCES = {
    **dict.fromkeys(("secret", "secretRef", "secretKeyRef"), SECRETS),
    **dict.fromkeys(("configMap", "configMapRef", "configMapKeyRef"), CONFIGMAPS),
}
_LOOKED_UP = {
    resource.plural: resource
    for resource in (
        resources.NAMESPACES,
        resources.PRIORITYCLASSES,
        resources.RUNTIMECLASSES,
        resources.SERVICEACCOUNTS,
        resources.STORAGECLASSES,
    )
}


class Assumptions:
    """Decides what is taken for granted, and collects the caveats."""

    def __init__(self, snapshot: Snapshot, mirror: Mirror) -> None:
        self.snapshot = snapshot
        self.caveats: list[Caveat] = []
        self.observations = Observations()
        self.mirror = mirror

    def note(self, caveat: Caveat) -> None:
        if all(known.text != caveat.text for known in self.caveats):
            self.caveats.append(caveat)

    def assumes(self, resource: ResourceType, namespace: str, name: str) -> bool:
        """Whether an object is absent from the copy but may exist in the source. If so, a caveat is noted."""
        if self.snapshot.has_seen(resource, namespace) or self.mirror.has(resource, namespace, name):
            return False
        key = f"{namespace}/{name}" if namespace else name
        self.note(Caveat(f"{resource.kind} {key} could not be read: it is assumed to exist and to be suitable."))
        return True

    def relax_references(self, part: Any, namespace: str) -> None:
        """Make the references to assumed Secrets and ConfigMaps optional, in place, in a part of a pod's spec."""
        if isinstance(part, list):
            for item in part:
                self.relax_references(item, namespace)
        elif isinstance(part, dict):
            for field, value in part.items():
                if field not in _REFERENCES or not isinstance(value, dict):
                    self.relax_references(value, namespace)
                elif not value.get("optional"):
                    name = value.get("name") or value.get("secretName", "")
                    value["optional"] = self.assumes(_REFERENCES[field], namespace, name)

    def install(self, server: ApiServer, schemaless: Collection[str]) -> None:
        """Make admission find the assumed objects. They are not stored, so that a change can still create them."""
        lister = _AssumingLister(server.registry, self)
        kinds = (NamespaceLifecycle, PersistentVolumeClaimResize, Priority, RuntimeClass, ServiceAccount)
        assuming = {kind.name: kind(lister) for kind in kinds}
        server.admission.plugins = [assuming.get(plugin.name, plugin) for plugin in server.admission.plugins]
        server.admission.add(ReplayedMutations(self.snapshot, self.note))
        server.admission.add(_WriteCaveats(self, schemaless))
        server.admission.add(_UntrackedPods())


class _AssumingLister(ObjectLister):
    def __init__(self, registry: ResourceRegistry, assumptions: Assumptions) -> None:
        super().__init__(registry)
        self._assumptions = assumptions
        specs = (pod["spec"] for pod in assumptions.snapshot.of(PODS))
        self._priorities = {spec.get("priorityClassName"): spec.get("priority", 0) for spec in specs} | SYSTEM_CLASSES

    async def find(self, group: str, plural: str, namespace: str, name: str) -> JSONObject | None:
        if name and plural in _LOOKED_UP and self._assumptions.assumes(_LOOKED_UP[plural], namespace, name):
            return {"metadata": {"name": name}, "value": self._priorities.get(name, 0), "allowVolumeExpansion": True}
        return await super().find(group, plural, namespace, name)


class _WriteCaveats(BasePlugin):
    """Notes the writes that the copy cannot treat as the source would."""

    name = "WriteCaveats"

    def __init__(self, assumptions: Assumptions, schemaless: Collection[str]) -> None:
        snapshot = assumptions.snapshot
        self._note = assumptions.note
        self._schemaless = schemaless
        self._other_pods = set(map(meta.key_of, snapshot.other_pods or ()))
        self._copied_versions = {resource.group_resource: resource.version for resource in snapshot.objects}
        self._converted = {
            meta.name(crd)
            for crd in snapshot.of(resources.CUSTOMRESOURCEDEFINITIONS)
            if (crd["spec"].get("conversion") or {}).get("strategy") == "Webhook"
        }

    async def validate(self, request: AdmissionRequest) -> None:
        name = request.registered.group_resource
        version = request.registered.resource.version
        if name in self._schemaless:
            text = f"The schema of {name} is unknown: they were not validated."
            unread = resources.CUSTOMRESOURCEDEFINITIONS
            self._note(SkippedCheck(text, what=gaps.SCHEMAS, group_resource=name, unread=unread))
        elif name in self._converted and version != self._copied_versions.get(name, version):
            self._note(
                Caveat(f"The conversion webhook of {name} was not called: {version} may show changes that are none.")
            )
        elif name == "pods" and f"{request.namespace}/{request.name}" in self._other_pods:
            self._note(
                SkippedCheck(
                    "Pods of namespaces that were not copied are disrupted too. No room was kept to replace them.",
                    what="other namespaces",
                )
            )


class _UntrackedPods(BasePlugin):
    """Drops the field managers of a controller's new pod, as a snapshot does. Later writes then track none."""

    name = "UntrackedPods"

    async def mutate(self, request: AdmissionRequest) -> None:
        if request.old is None and request.concerns("", "pods") and meta.controller_of(request.subject):
            request.subject["metadata"].pop("managedFields", None)
