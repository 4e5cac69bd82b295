"""References to objects, by group, kind, namespace and name."""

from dataclasses import dataclass

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.kinds import catalog

CORE_KINDS = frozenset({"ConfigMap", "Namespace", "Node", "Pod", "Secret", "Service", "ServiceAccount"})
"""The kinds of the core group whose names other groups use too."""
BUILT_IN_GROUPS = {resource.kind: resource.group for resource in catalog().resources()} | {"Event": ""}


@dataclass(frozen=True, slots=True, order=True)
class ObjectRef:
    """Identifies an object. ``namespace`` is empty for cluster-scoped kinds, and a built-in kind needs no ``group``."""

    kind: str
    namespace: str
    name: str
    group: str = ""

    def __post_init__(self) -> None:
        if not self.group:
            object.__setattr__(self, "group", BUILT_IN_GROUPS.get(self.kind, ""))

    @classmethod
    def of(cls, obj: JSONObject) -> ObjectRef:
        metadata = obj["metadata"]
        return cls(obj["kind"], metadata.get("namespace", ""), metadata["name"], group_of(obj))

    @classmethod
    def named_by(cls, reference: JSONObject, namespace: str = "") -> ObjectRef:
        """Return the target of a field such as ``involvedObject``, which is in ``namespace`` unless it names one."""
        namespace = reference.get("namespace", namespace)
        return cls(reference.get("kind", ""), namespace, reference.get("name", ""), group_of(reference))

    def __str__(self) -> str:
        return f"{self.kind.lower()}/{self.name}"


def group_of(obj: JSONObject) -> str:
    return str(obj.get("apiVersion") or "").rpartition("/")[0]
