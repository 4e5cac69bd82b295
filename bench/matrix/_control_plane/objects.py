"""The objects that rows send."""

from typing import Any

from bench.kubernetes.apiserver import replica
from bench.matrix._shapes import Shape
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.kinds import catalog

RBAC = "rbac.authorization.k8s.io"
TOKEN_SECRET = "0123456789abcdef"


def new(kind: str, name: str, metadata: JSONObject | None = None, /, **fields: Any) -> JSONObject:
    """Return an object of a built-in kind, in its newest version. An Event is the core group's."""
    versions = [resource.api_version for resource in catalog().resources() if resource.kind == kind]
    api_version = "v1" if "v1" in versions else versions[-1]
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name, **(metadata or {})}, **fields}


def pod(name: str, metadata: JSONObject | None = None, /, **spec: Any) -> JSONObject:
    """Return a pod of a usual chart."""
    usual = replica(name)
    usual["metadata"] |= {"name": name, "ownerReferences": [], **(metadata or {})}
    return usual | {"spec": usual["spec"] | spec}


def template(app: str = "web", **spec: Any) -> JSONObject:
    return {"metadata": {"labels": {"app": app}}, "spec": pod("")["spec"] | spec}


def workload(kind: str, name: str, **spec: Any) -> JSONObject:
    selector = {"app": name} if kind == "ReplicationController" else {"matchLabels": {"app": name}}
    return new(kind, name, spec={"selector": selector, "template": template(name), **spec})


def job(name: str, **spec: Any) -> JSONObject:
    return new("Job", name, spec={"template": template(name, restartPolicy="Never"), **spec})


def service(name: str, **spec: Any) -> JSONObject:
    return new("Service", name, spec={"ports": [{"name": "http", "port": 80, "targetPort": 8080}], **spec})


def claim(name: str, size: str = "1Gi", **spec: Any) -> JSONObject:
    usual = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}
    return new("PersistentVolumeClaim", name, spec=usual | spec)


def volume(name: str, **spec: Any) -> JSONObject:
    source = {"driver": "csi.example.com", "volumeHandle": name}
    usual = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "csi": source}
    return new("PersistentVolume", name, spec=usual | spec)


def node(name: str, **spec: Any) -> JSONObject:
    labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": "a"}
    room = {"cpu": "64", "memory": "256Gi", "pods": "110"}
    status = {"capacity": room, "allocatable": room, "conditions": [{"type": "Ready", "status": "True"}]}
    return new("Node", name, {"labels": labels}, spec=spec, status=status)


def running(number: int, shape: Shape, *, is_ready: bool = True) -> JSONObject:
    """Return the status that a kubelet reports. Services have IPv4, so a pod with IPv6 has both families."""
    conditions = [{"type": name, "status": str(is_ready)} for name in ("Ready", "ContainersReady")]
    state = {"running": {"startedAt": "2020-06-01T00:00:00Z"}}
    container = {"name": "web", "image": "web:1", "imageID": "", "ready": is_ready, "restartCount": 0, "state": state}
    addresses = dict.fromkeys((Shape().address(number), Shape(is_ipv6=shape.is_ipv6).address(number)))
    ips = {"podIP": next(iter(addresses)), "podIPs": [{"ip": address} for address in addresses]}
    return {"phase": "Running", "conditions": conditions, "containerStatuses": [container], **ips}


def shaped(obj: JSONObject, shape: Shape, owner: JSONObject) -> JSONObject:
    """Return a copy of an object with the labels, annotations, owner, images and settings of a shape."""
    metadata = dict(obj["metadata"])
    name = metadata.get("name", "")
    for section in ("labels", "annotations") if shape.extras else ():
        extras = {f"bench.example/tag{number}": shape.text("tag", (name, number)) for number in shape.extras}
        metadata[section] = (metadata.get(section) or {}) | extras
    if shape.has_owners and not metadata.get("ownerReferences"):
        metadata["ownerReferences"] = [owner]
    return dict(_with_shaped_containers(obj, shape, name), metadata=metadata)


def _with_shaped_containers(value: Any, shape: Shape, holder: str) -> Any:
    if not isinstance(value, dict):
        return value
    if "containers" in value:
        return value | {"containers": [_shaped_container(one, shape, holder) for one in value["containers"]]}
    return {key: _with_shaped_containers(one, shape, holder) for key, one in value.items()}


def _shaped_container(container: JSONObject, shape: Shape, holder: str) -> JSONObject:
    extras = [{"name": f"TAG_{number}", "value": shape.text("tag", (holder, number))} for number in shape.extras]
    return container | {"image": shape.text(container["image"], holder), "env": [*container.get("env", ()), *extras]}


def role(name: str, *resources: str, kind: str = "ClusterRole", group: str = "") -> JSONObject:
    return new(kind, name, rules=[{"apiGroups": [group], "resources": list(resources), "verbs": ["*"]}])


def binding(name: str, role_name: str, user: str, kind: str = "ClusterRoleBinding") -> JSONObject:
    reference = {"apiGroup": RBAC, "kind": "ClusterRole", "name": role_name}
    return new(kind, name, roleRef=reference, subjects=[{"apiGroup": RBAC, "kind": "User", "name": user}])


def definition(plural: str, kind: str, properties: JSONObject) -> JSONObject:
    schema = {"type": "object", "properties": {"spec": {"type": "object", "properties": properties}}}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    spec = {"group": "bench.example", "scope": "Namespaced", "names": {"kind": kind, "plural": plural}}
    return new("CustomResourceDefinition", f"{plural}.bench.example", spec=spec | {"versions": [version]})


def bootstrap_token(token_id: str, **settings: str) -> JSONObject:
    texts = {"token-id": token_id, "token-secret": TOKEN_SECRET, "usage-bootstrap-authentication": "true", **settings}
    place = {"namespace": "kube-system"}
    return new("Secret", f"bootstrap-token-{token_id}", place, type="bootstrap.kubernetes.io/token", stringData=texts)
