"""What a repository uses but does not hold, such as a Secret that an operator makes or a CRD that a cloud installs.

When the base commit is the cluster, what neither commit declares is taken to exist. What one of them declares is
known exactly, so deleting it has its consequences.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.kinds.workloads.references import ObjectRef, group_of
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._tools.diagnosis.pods import references
from sextant._tools.plan.api_groups import is_custom
from sextant._tools.plan.gitops import files
from sextant._tools.plan.gitops.kinds import Kinds
from sextant._tools.plan.gitops.model import RenderError
from sextant._tools.plan.tools import UnavailableError

_GATEWAY_API = "gateway.networking.k8s.io"
_AUTOMATIC = {("ServiceAccount", "default"), ("ConfigMap", "kube-root-ca.crt")}


def guessed_resources(objects: Iterable[JSONObject], kinds: Kinds) -> list[ResourceType]:
    """Return resources for the custom kinds that ``kinds`` lacks. One has namespaces if it may, and its objects do."""
    by_kind = defaultdict(list)
    for obj in objects:
        if is_custom(group_of(obj)) and not kinds.any_version(group_of(obj), obj["kind"]):
            by_kind[group_of(obj), obj["kind"]].append(obj)
    resources: list[ResourceType] = []
    for (group, kind), found in by_kind.items():
        is_namespaced = kinds.is_namespaced(found[0]) and all(map(meta.namespace, found))
        versions = sorted({obj["apiVersion"].rpartition("/")[2] for obj in found})
        resources += (ResourceType(group, version, _plural(kind), kind, is_namespaced) for version in versions)
    return resources


def _plural(kind: str) -> str:
    name = kind.lower()
    if name.endswith("y") and not name.endswith(("ay", "ey", "oy")):
        return f"{name[:-1]}ies"
    return f"{name}es" if name.endswith(("s", "x", "ch", "sh")) else f"{name}s"


def needs(objects: Iterable[JSONObject]) -> dict[ObjectRef, set[str]]:
    """Return what the objects refer to, with the keys or ports that they name."""
    found: defaultdict[ObjectRef, set[str]] = defaultdict(set)
    for obj in objects:
        with suppress(LookupError, TypeError, AttributeError):  # the API server names the fault when it is applied
            for ref, key in _needs_of(obj):
                if ref.name and (ref.kind, ref.name) not in _AUTOMATIC:
                    found[replace(ref, name=str(ref.name))] |= {str(key)} - {""}
    return dict(found)


def needs_more(ref: ObjectRef, old: JSONObject | None, new: JSONObject) -> bool:
    """Whether an object begins to refer to ``ref``, or to another of its keys or ports."""
    before = needs([old] if old else [])
    after = needs([new])
    return ref in after and not (ref in before and after[ref] <= before[ref])


def has_sibling(owner: ObjectRef, tree: Path) -> bool:
    """Whether a file of the tree declares an owner of the same kind and namespace. Unreadable files are skipped."""
    paths: list[Path] = []
    with suppress(RenderError, UnavailableError):
        paths = [path for path in files.walk(tree, tree) if path.suffix in {".yaml", ".yml"}]
    for path in paths:
        with suppress(RenderError, UnavailableError):
            data = files.read(tree, path)
            found = files.documents(data, path.name) if owner.group.encode() in data else []
            if any(replace(ObjectRef.of(obj), name=owner.name) == owner for obj in found):
                return True
    return False


def _needs_of(obj: JSONObject) -> Iterator[tuple[ObjectRef, str]]:
    namespace = meta.namespace(obj)
    yield ObjectRef("Namespace", "", namespace), ""
    yield from ((ObjectRef("Service", namespace, name), str(port)) for name, port in _backends(obj))
    if obj["kind"] == "Ingress":
        for tls in obj["spec"].get("tls") or ():
            yield from ((ObjectRef("Secret", namespace, tls.get("secretName")), key) for key in ("tls.crt", "tls.key"))
    if (group_of(obj), obj["kind"]) == (_GATEWAY_API, "Gateway"):
        yield ObjectRef("GatewayClass", "", obj["spec"]["gatewayClassName"], _GATEWAY_API), ""
    if (template := pod_template(obj)) is None or is_custom(group_of(obj)):
        return
    spec = template["spec"]
    yield ObjectRef("ServiceAccount", namespace, spec.get("serviceAccountName") or spec.get("serviceAccount")), ""
    yield ObjectRef("PriorityClass", "", spec.get("priorityClassName")), ""
    for secret in spec.get("imagePullSecrets") or ():
        yield ObjectRef("Secret", namespace, secret.get("name")), ""
    mounts = [
        mount
        for container in (*spec["containers"], *(spec.get("initContainers") or ()))
        for mount in container.get("volumeMounts") or ()
    ]
    for used in references({"metadata": obj["metadata"], "spec": spec}):
        if not used.is_optional:
            files = (mount.get("subPath") or "" for mount in mounts if used.volume == mount["name"])
            yield from ((used.target, key) for key in (used.key, *files) if "/" not in str(key))


def _backends(obj: JSONObject) -> Iterator[tuple[str, int | str]]:
    """Yield the names and ports of the Services in its own namespace to which a route leads."""
    if obj["kind"] != "Ingress" and group_of(obj) != _GATEWAY_API:
        return
    for rule in obj["spec"].get("rules") or ():
        for path in (rule.get("http") or {}).get("paths") or ():
            if service := path["backend"].get("service"):
                yield service["name"], service["port"].get("number") or service["port"]["name"]
        for backend in rule.get("backendRefs") or ():
            if backend.get("kind", "Service") == "Service" and backend.get("namespace") in {None, meta.namespace(obj)}:
                yield backend["name"], backend["port"]


def stand_in(ref: ObjectRef, keys: set[str]) -> JSONObject:
    ports = [
        {"name": f"port-{key}", "port": int(key)} if key.isdecimal() else {"name": key, "port": number}
        for number, key in enumerate(sorted(keys), 1)
    ]
    entries = dict.fromkeys(keys, "unknown")
    contents: dict[str, JSONObject] = {
        "Secret": {"stringData": entries},
        "Service": {"spec": {"type": "ExternalName", "externalName": "unknown.invalid", "ports": ports}},
        "ConfigMap": {"data": entries},
        "PriorityClass": {"apiVersion": "scheduling.k8s.io/v1", "value": 0},
        "GatewayClass": {"apiVersion": f"{_GATEWAY_API}/v1", "spec": {"controllerName": "unknown.invalid/controller"}},
        "PersistentVolumeClaim": {
            "spec": {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1"}}}
        },
    }
    metadata = {"name": ref.name, "namespace": ref.namespace}
    return {"apiVersion": "v1", "kind": ref.kind, "metadata": metadata} | contents.get(ref.kind, {})
