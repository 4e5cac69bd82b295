"""The admission requests of a rehearsal: the change's own writes and hooks, and what controllers create as a result."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import ResourceType
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.changes.argo_hooks import is_hook
from sextant._tools.plan.consequences.transition import Transition, owner_of
from sextant._tools.plan.policies.model import Request

_CREATED_FOR_WORKLOADS = ("Pod", "PersistentVolumeClaim")
_BOOKKEEPING = ("resourceVersion", "managedFields", "generation")
_REVISION = "deployment.kubernetes.io/revision"


class Requests:
    def __init__(self, transition: Transition) -> None:
        self._transition = transition
        self._writes: dict[ObjectRef, Request] = {}
        self._served: dict[tuple[str, str], list[ResourceType]] = {}
        for resource in transition.source.served:
            self._served.setdefault((resource.group, resource.kind), []).append(resource)

    def made(self) -> Iterator[Request]:
        """Yield the requests of the rehearsal. One pod stands for all those of its controller."""
        transition = self._transition
        sampled = set()
        for old, new, obj in transition.updates:
            ref = ObjectRef.of(obj)
            is_new_hook = not old and is_hook(obj) and not meta.controller_of(obj)
            if is_new_hook or ref in transition.applied.written:
                if old and meta.deletion_timestamp(old):
                    continue
                if not new or meta.deletion_timestamp(new):
                    yield self.about(None, old, ref)
                elif not old or _authored(old) != _authored(new):
                    self._writes[ref] = self.about(new, old, ref)
                    yield self._writes[ref]
            elif not old and ref.kind in _CREATED_FOR_WORKLOADS:
                controller = meta.controller_of(obj) or obj["metadata"]
                if controller["uid"] not in sampled:
                    sampled.add(controller["uid"])
                    yield self.about(new, None, owner_of(transition.after, obj))

    def about(self, new: JSONObject | None, old: JSONObject | None, subject: ObjectRef) -> Request:
        obj = new or old or {}
        api_group = ObjectRef.of(obj).group
        kind = obj["kind"]
        version = obj["apiVersion"].rpartition("/")[2]
        served = self._served.get((api_group, kind)) or []
        plural = served[0].plural if served else self._plural_of_new_kind(api_group, kind)
        resource = ResourceType(api_group, version, plural, kind, namespaced=bool(meta.namespace(obj)))
        other_versions = tuple(one.version for one in served if one.version != version)
        origin = None if ObjectRef.of(obj) == subject else self._writes.get(subject)
        return Request(resource, new, old, subject, other_versions, origin)

    def _plural_of_new_kind(self, api_group: str, kind: str) -> str:
        for definition in self._transition.after.all("CustomResourceDefinition"):
            spec = definition["spec"]
            if (spec["group"], spec["names"]["kind"]) == (api_group, kind):
                return str(spec["names"]["plural"])
        return f"{kind.lower()}s"


def _authored(obj: JSONObject) -> JSONObject:
    """Return the object without what changes when its controller reports on it."""
    metadata = {key: value for key, value in obj["metadata"].items() if key not in _BOOKKEEPING}
    metadata["annotations"] = meta.annotations(obj) | {_REVISION: ""}
    return obj | {"metadata": metadata, "status": None}
