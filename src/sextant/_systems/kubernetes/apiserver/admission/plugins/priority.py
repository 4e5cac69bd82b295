"""Priority: resolves a pod's priority and preemption policy from its class, and allows only one default class."""

from typing import Any

from sextant._shared.kube.apimachinery import meta, status
from sextant._shared.kube.apimachinery.gvk import GroupResource
from sextant._systems.kubernetes.apiserver.admission.chain import CREATE, UPDATE, AdmissionRequest, BasePlugin, only_for
from sextant._systems.kubernetes.apiserver.admission.listers import ObjectLister

_GROUP, _PLURAL = "scheduling.k8s.io", "priorityclasses"
# The classes of the system exist even before they are bootstrapped.
SYSTEM_CLASSES = {"system-node-critical": 2_000_001_000, "system-cluster-critical": 2_000_000_000}
_PODS = GroupResource("", "pods")


class Priority(BasePlugin):
    name = "Priority"

    def __init__(self, live: ObjectLister) -> None:
        self._live = live

    @only_for("pods")
    async def mutate(self, request: AdmissionRequest) -> None:
        if request.operation == UPDATE:
            self._keep(request)
        elif request.operation == CREATE:
            await self._assign(request)

    @only_for(f"{_PLURAL}.{_GROUP}")
    async def validate(self, request: AdmissionRequest) -> None:
        """Reject a PriorityClass with ``globalDefault`` if another one already has it."""
        if request.new is None or not request.new.get("globalDefault"):
            return
        others = await self._live.list(_GROUP, _PLURAL)
        for other in others:
            if other.get("globalDefault") and meta.name(other) != meta.name(request.new):
                text = f"PriorityClass {meta.name(other)} is already marked as default. Only one default can exist"
                raise status.forbidden(request.group_resource, meta.name(request.new), text)

    async def _assign(self, request: AdmissionRequest) -> None:
        spec = request.spec()
        found = await self._class_of(spec, request)
        value = int(found.get("value", 0))
        if spec.get("priority") not in {None, value}:
            text = (
                f"the integer value of priority ({spec['priority']}) must not be provided in pod spec; priority "
                f"admission controller computed {value} from the given PriorityClass name"
            )
            raise status.forbidden(_PODS, request.shown_name, text)
        policy = found.get("preemptionPolicy", "PreemptLowerPriority")
        if spec.get("preemptionPolicy") not in {None, policy}:
            text = (
                f"the string value of PreemptionPolicy ({spec['preemptionPolicy']}) must not be provided in pod spec; "
                f"priority admission controller computed {policy} from the given PriorityClass name"
            )
            raise status.forbidden(_PODS, request.shown_name, text)
        spec["priority"], spec["preemptionPolicy"] = value, policy
        if meta.name(found):
            spec["priorityClassName"] = meta.name(found)

    async def _class_of(self, spec: dict[str, Any], request: AdmissionRequest) -> dict[str, Any]:
        name = spec.get("priorityClassName", "")
        if not name:
            classes = await self._live.list(_GROUP, _PLURAL)
            defaults = [item for item in classes if item.get("globalDefault")]
            return min(defaults, key=lambda item: int(item.get("value", 0)), default={})
        found = await self._live.find(_GROUP, _PLURAL, "", name)
        if found is None and name in SYSTEM_CLASSES:
            return {"metadata": {"name": name}, "value": SYSTEM_CLASSES[name]}
        if found is None:
            raise status.forbidden(_PODS, request.shown_name, f"no PriorityClass with name {name} was found")
        return found

    def _keep(self, request: AdmissionRequest) -> None:
        """Preserve the resolved priority fields when an update omits them."""
        before = (request.old or {}).get("spec") or {}
        spec = request.spec()
        for key in ("priority", "preemptionPolicy"):
            if spec.get(key) is None and key in before:
                spec[key] = before[key]
