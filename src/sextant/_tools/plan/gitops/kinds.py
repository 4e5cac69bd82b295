"""The kinds of a cluster: those that it serves, and those that a commit defines."""

import re
from collections.abc import Iterable, Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.kinds.workloads.references import ObjectRef, group_of

_CLUSTER_WIDE = re.compile(
    r"kyverno\.io/ClusterPolicy|policies\.kyverno\.io/(Validating|ImageValidating|Mutating)Policy"
    r"|(constraints|templates|mutations|expansion)\.gatekeeper\.sh/\w+"
    r"|gateway\.networking\.k8s\.io/GatewayClass|cilium\.io/CiliumClusterwideNetworkPolicy"
    r"|crd\.projectcalico\.org/GlobalNetworkPolicy|policy\.networking\.k8s\.io/(Baseline)?AdminNetworkPolicy"
)
"""Their CRDs are seldom in Git, and kustomize gives them a namespace. With it, they would count in that one alone."""


class Kinds:
    """Finds the resource of a manifest."""

    def __init__(self, served: Iterable[ResourceType]) -> None:
        self._resources: dict[tuple[str, str], ResourceType] = {}
        self._any_version: dict[tuple[str, str], ResourceType] = {}
        self.add(served)

    def __len__(self) -> int:
        return len(self._resources)

    def __iter__(self) -> Iterator[ResourceType]:
        return iter(self._resources.values())

    def add(self, resources: Iterable[ResourceType]) -> None:
        for resource in resources:
            self._resources[resource.api_version, resource.kind] = resource
            self._any_version.setdefault((resource.group, resource.kind), resource)

    def of(self, obj: JSONObject) -> ResourceType | None:
        return self._resources.get((obj["apiVersion"], obj["kind"]))

    def any_version(self, group: str, kind: str) -> ResourceType | None:
        return self._any_version.get((group, kind))

    def api_versions(self) -> list[str]:
        return sorted({name for version, kind in self._resources for name in (version, f"{version}/{kind}")})

    def is_namespaced(self, obj: JSONObject) -> bool:
        if resource := self.any_version(group_of(obj), obj["kind"]):
            return resource.namespaced
        return not _CLUSTER_WIDE.fullmatch(f"{group_of(obj)}/{obj['kind']}")

    def placed(self, obj: JSONObject, default_namespace: str) -> JSONObject:
        """Return an object with the namespace in which it is stored. A ``generateName`` becomes a fixed name."""
        metadata = {field: value for field, value in obj["metadata"].items() if field != "namespace"}
        metadata["name"] = meta.name(obj) or f"{metadata.get('generateName')}xxxxx"
        if self.is_namespaced(obj) and (namespace := meta.namespace(obj) or default_namespace):
            metadata["namespace"] = namespace
        return obj | {"metadata": metadata}

    def by_ref(self, objects: Iterable[JSONObject], default_namespace: str) -> dict[ObjectRef, JSONObject]:
        placed = (self.placed(obj, default_namespace) for obj in objects)
        return {ObjectRef.of(obj): obj for obj in placed}


def defined_by(obj: JSONObject) -> Iterator[ResourceType]:
    """Yield the resources of a CustomResourceDefinition, which may be malformed, and nothing for other objects."""
    match obj:
        case {
            "kind": "CustomResourceDefinition",
            "spec": {
                "group": str(group),
                "names": {"plural": str(plural), "kind": str(kind)},
                "versions": list(versions),
            },
        }:
            for version in versions:
                if isinstance(version, dict) and version.get("served"):
                    yield ResourceType(
                        group, str(version.get("name")), plural, kind, obj["spec"].get("scope") != "Cluster"
                    )
