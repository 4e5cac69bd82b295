"""Each stored kind is created, updated and deleted: at its usual size, and with its lists long."""

from base64 import b64encode
from collections.abc import Callable
from functools import partial
from typing import Any

from bench.matrix._control_plane import objects
from bench.matrix._control_plane.servers import Plane, Row, Step, group_of
from bench.matrix._runner import IS_SMOKE, Group
from bench.matrix._shapes import Shape
from bench.prometheus._servers import scaled
from sextant._shared.foundation.formats.jsonio import JSONObject
from tests.support.validation_differential import valid_objects

WITHOUT_ROW = {"PodGroup": "a beta kind, which is off by default", "Workload": "a beta kind, which is off by default"}
_RENAMED = ("Namespace", "CustomResourceDefinition")
"""These are not gone at once when they are deleted, so each step has another."""
_STATUS_BY_SERVER = ("APIService", "FlowSchema", "CustomResourceDefinition", "ValidatingAdmissionPolicy")
_PREFERRED = ("volume-nfs", "claim-bound", "csr-pending", "configmap-plain")


def _many(shape: Shape, count: int, item: Callable[[int], Any], most: int = 1_000_000) -> list[Any]:
    """Return a list that grows with the benchmark's scale, up to the ``most`` that the API allows."""
    return [item(number) for number in range(min(2 if IS_SMOKE else scaled(shape.count(count)), most))]


def _texts(shape: Shape, count: int) -> JSONObject:
    return dict(_many(shape, count, lambda number: (f"key-{number}", shape.text("value", number))))


def _data(shape: Shape) -> JSONObject:
    return {key: b64encode(text.encode()).decode() for key, text in _texts(shape, 1000).items()}


def _pod_spec(shape: Shape, **fields: Any) -> JSONObject:
    spec = objects.pod("")["spec"]
    variables = _many(shape, 50, lambda number: {"name": f"SETTING_{number}", "value": shape.text("on", number)})
    mounts = _many(shape, 20, lambda number: {"name": f"v{number}", "mountPath": f"/v{number}"}, 20)
    container = spec["containers"][0] | {"env": variables, "volumeMounts": mounts, "ports": []}
    container |= {"livenessProbe": None, "readinessProbe": None}
    volumes = _many(shape, 20, lambda number: {"name": f"v{number}", "secret": {"secretName": "web"}}, 20)
    containers = _many(shape, 6, lambda number: container | {"name": f"c{number}"}, 6)
    return {"containers": containers, "volumes": volumes, **fields}


def _long_workload(kind: str, shape: Shape) -> JSONObject:
    return {"spec": objects.workload(kind, "web", template=objects.template(**_pod_spec(shape)))["spec"]}


def _long_job(shape: Shape) -> JSONObject:
    return {"spec": {"template": objects.template(**_pod_spec(shape, restartPolicy="Never"))}}


def _rules(shape: Shape) -> JSONObject:
    return {
        "rules": _many(
            shape,
            300,
            lambda n: {"apiGroups": [f"g{n}.example"], "resources": ["a", shape.text("b", n)], "verbs": ["get"]},
        )
    }


def _subjects(shape: Shape) -> JSONObject:
    return {"subjects": _many(shape, 500, lambda number: {"kind": "User", "name": shape.text(f"user-{number}")})}


def _webhooks(usual: JSONObject, shape: Shape) -> JSONObject:
    return {
        "webhooks": _many(
            shape, 50, lambda number: usual["webhooks"][0] | {"name": f"{shape.text(f'w{number}')}.example.com"}
        )
    }


def _paths(shape: Shape, number: int) -> JSONObject:
    backend = {"service": {"name": "web", "port": {"number": 80}}}
    paths = [{"path": f"/{word}", "pathType": "Prefix", "backend": backend} for word in "abc"]
    return {"host": f"{shape.text(f'h{number}')}.example.com", "http": {"paths": paths}}


def _endpoint(shape: Shape, number: int) -> JSONObject:
    target = {"kind": "Pod", "name": shape.text(f"web-{number}"), "namespace": "default"}
    return {
        "addresses": [shape.address(number)],
        "conditions": {"ready": True},
        "nodeName": "node-1",
        "targetRef": target,
    }


def _peer(shape: Shape, number: int) -> JSONObject:
    return {"ipBlock": {"cidr": shape.block(number), "except": [shape.block(number, part) for part in shape.extras]}}


def _device(number: int) -> JSONObject:
    attributes = {f"a{index}": {"int": index} for index in range(8)}
    return {"name": f"gpu-{number}", "attributes": attributes, "capacity": {"memory": {"value": "8Gi"}}}


def _validation(shape: Shape, number: int) -> JSONObject:
    return {"expression": f"object.metadata.name != '{shape.text(f'n{number}')}' || size(object.spec) > 1"}


def _in_spec(usual: JSONObject, **fields: Any) -> JSONObject:
    return {"spec": usual["spec"] | fields}


def _properties(shape: Shape) -> JSONObject:
    leaves = {f"f{number}": {"type": "string", "description": shape.text("Setting", number)} for number in range(20)}
    return dict(_many(shape, 30, lambda number: (f"part{number}", {"type": "object", "properties": leaves})))


_LONG: dict[str, Callable[[JSONObject, Shape], JSONObject]] = {
    "Pod": lambda _, shape: {"spec": _pod_spec(shape)},
    "PodTemplate": lambda _, shape: {"template": objects.template(**_pod_spec(shape))},
    **dict.fromkeys(
        ("Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "ReplicationController"),
        lambda usual, shape: _long_workload(usual["kind"], shape),
    ),
    "Job": lambda _, shape: _long_job(shape),
    "CronJob": lambda usual, shape: _in_spec(usual, jobTemplate=_long_job(shape)),
    "ControllerRevision": lambda _, shape: {"data": _long_workload("DaemonSet", shape)},
    **dict.fromkeys(("ConfigMap", "Secret"), lambda _, shape: {"data": _data(shape), "type": None}),
    "Service": lambda _, shape: {
        "spec": {"ports": _many(shape, 200, lambda number: {"name": f"p{number}", "port": 1 + number})}
    },
    "Endpoints": lambda _, shape: {
        "subsets": [{"addresses": _many(shape, 1000, lambda n: {"ip": shape.address(n)}), "ports": [{"port": 1}]}]
    },
    "EndpointSlice": lambda _, shape: {
        "addressType": "IPv6" if shape.is_ipv6 else "IPv4",
        "endpoints": _many(shape, 1000, partial(_endpoint, shape), 1000),
    },
    "Ingress": lambda usual, shape: _in_spec(usual, rules=_many(shape, 200, partial(_paths, shape))),
    "NetworkPolicy": lambda _, shape: {"spec": {"ingress": [{"from": _many(shape, 500, partial(_peer, shape))}]}},
    "Node": lambda usual, shape: {
        "status": usual["status"]
        | {"images": _many(shape, 200, lambda n: {"names": [shape.text(f"example.com/i{n}:1")], "sizeBytes": n})}
    },
    "ServiceAccount": lambda _, shape: {
        "imagePullSecrets": _many(shape, 200, lambda number: {"name": shape.text(f"login-{number}")})
    },
    "ResourceQuota": lambda _, shape: {
        "spec": {"hard": dict(_many(shape, 200, lambda n: (f"count/things.g{n}.example", "5")))}
    },
    **dict.fromkeys(("Role", "ClusterRole"), lambda _, shape: _rules(shape)),
    **dict.fromkeys(("RoleBinding", "ClusterRoleBinding"), lambda _, shape: _subjects(shape)),
    **dict.fromkeys(("MutatingWebhookConfiguration", "ValidatingWebhookConfiguration"), _webhooks),
    "ValidatingAdmissionPolicy": lambda usual, shape: _in_spec(
        usual,
        validations=_many(shape, 50, partial(_validation, shape)),
    ),
    "MutatingAdmissionPolicy": lambda usual, shape: _in_spec(
        usual, mutations=_many(shape, 30, lambda _: usual["spec"]["mutations"][0])
    ),
    "FlowSchema": lambda usual, shape: _in_spec(usual, rules=_many(shape, 100, lambda _: usual["spec"]["rules"][0])),
    "CustomResourceDefinition": lambda _, shape: {
        "spec": objects.definition("widgets", "Widget", _properties(shape))["spec"]
    },
    "ResourceSlice": lambda usual, shape: _in_spec(usual, devices=_many(shape, 128, _device, 128)),
    "StorageClass": lambda _, shape: {"parameters": _texts(shape, 50)},
    "CSINode": lambda _, shape: {
        "spec": {"drivers": _many(shape, 50, lambda n: {"name": f"d{n}.example.com", "nodeID": "one"})}
    },
}
"""By kind, the fields that replace those of the usual object. Any other kind gets many labels and annotations."""


def _long(usual: JSONObject, shape: Shape) -> JSONObject:
    if lengthen := _LONG.get(usual["kind"]):
        return {name: value for name, value in (usual | lengthen(usual, shape)).items() if value is not None}
    return usual | {"metadata": usual["metadata"] | {"labels": _texts(shape, 100), "annotations": _texts(shape, 200)}}


def _named(obj: JSONObject, namespace: str, number: int) -> JSONObject:
    """Return the object of one step."""
    for reference in {"involvedObject", "regarding"} & obj.keys():
        obj = obj | {reference: obj[reference] | {"namespace": namespace}}
    if obj["kind"] == "Namespace":
        return obj | {"metadata": obj["metadata"] | {"name": f"{namespace}-{number}"}}
    if obj["kind"] == "CustomResourceDefinition":
        group = f"{namespace}-{number}.example.com"
        return obj | {"metadata": {"name": f"widgets.{group}"}, "spec": obj["spec"] | {"group": group}}
    return obj


async def _life(usual: JSONObject, plane: Plane, *, is_long: bool) -> Step:
    async def step(number: int) -> object:
        sent = _named(_long(usual, plane.shape) if is_long else usual, plane.namespace, number)
        created = await plane.post(sent)
        changes = {"annotations": created["metadata"].get("annotations", {}) | {"step": "2"}, "finalizers": None}
        if usual["kind"] in _STATUS_BY_SERVER:
            updated = await plane.merge(sent, {"metadata": changes}) | {"status": None}
            updated["metadata"]["managedFields"] = None
        else:
            updated = await plane.send("PUT", plane.path(sent), created | {"metadata": created["metadata"] | changes})
        await plane.remove(sent)
        return created, updated

    return step


def usual_objects() -> dict[str, JSONObject]:
    """Return an object of each stored kind and version, by the name of its rows."""
    valid = valid_objects()  # type: ignore[no-untyped-call]
    found: dict[str, JSONObject] = {}
    plain_definition = objects.definition("widgets", "Widget", {"size": {"type": "integer"}})
    first = [objects.pod("web"), objects.workload("Deployment", "web"), plain_definition]
    for obj in (*first, *map(valid.get, _PREFERRED), *valid.values()):
        if "of" not in obj and not obj["kind"].endswith("Review"):
            found.setdefault(row_name(obj["apiVersion"], obj["kind"]), obj)
    devices = found["ResourceClaim"]["spec"]
    return found | {"ResourceClaimTemplate": objects.new("ResourceClaimTemplate", "gpu", spec={"spec": devices})}


def row_name(api_version: str, kind: str) -> str:
    return f"{kind}.{api_version.partition('/')[0]}" if api_version in ("events.k8s.io/v1", "autoscaling/v1") else kind


def groups() -> list[Group]:
    rows: dict[str, Row] = {}
    for name, usual in sorted(usual_objects().items(), key=lambda item: (item[0] in _RENAMED, item[0])):
        rows[f"kind/{name}/usual"] = partial(_life, usual, is_long=False)
        rows[f"kind/{name}/long"] = partial(_life, usual, is_long=True)
    return [group_of(rows, lambda _: ["--disable-admission-plugins=ServiceAccount"])]
