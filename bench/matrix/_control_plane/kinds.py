"""Each stored kind is created, updated and deleted: at its usual size, and with its lists long."""

from collections.abc import Callable
from functools import partial
from typing import Any

from bench.matrix._control_plane import objects
from bench.matrix._control_plane.objects import address
from bench.matrix._control_plane.servers import Plane, Row, Step, group_of
from bench.matrix._runner import IS_SMOKE, Group
from bench.prometheus._servers import scaled
from sextant._shared.foundation.formats.jsonio import JSONObject
from tests.support.validation_differential import valid_objects

WITHOUT_ROW = {"PodGroup": "a beta kind, which is off by default", "Workload": "a beta kind, which is off by default"}
_RENAMED = ("Namespace", "CustomResourceDefinition")
"""These are not gone at once when they are deleted, so each step has another."""
_STATUS_BY_SERVER = ("APIService", "FlowSchema", "CustomResourceDefinition", "ValidatingAdmissionPolicy")
_PREFERRED = ("volume-nfs", "claim-bound", "csr-pending", "configmap-plain")


def _many(count: int, item: Callable[[int], Any], most: int = 1_000_000) -> list[Any]:
    """Return a list that grows with the benchmark's scale, up to the ``most`` that the API allows."""
    return [item(number) for number in range(min(2 if IS_SMOKE else scaled(count), most))]


def _texts(count: int, prefix: str = "key") -> JSONObject:
    return dict(_many(count, lambda number: (f"{prefix}-{number}", "dmFsdWU=")))


def _pod_spec(**fields: Any) -> JSONObject:
    spec = objects.pod("")["spec"]
    variables = _many(50, lambda number: {"name": f"SETTING_{number}", "value": "on"})
    mounts = _many(20, lambda number: {"name": f"v{number}", "mountPath": f"/v{number}"}, 20)
    container = spec["containers"][0] | {"env": variables, "volumeMounts": mounts, "ports": []}
    container |= {"livenessProbe": None, "readinessProbe": None}
    volumes = _many(20, lambda number: {"name": f"v{number}", "secret": {"secretName": "web"}}, 20)
    containers = _many(6, lambda number: container | {"name": f"c{number}"}, 6)
    return {"containers": containers, "volumes": volumes, **fields}


def _long_workload(kind: str) -> JSONObject:
    return {"spec": objects.workload(kind, "web", template=objects.template(**_pod_spec()))["spec"]}


def _long_job() -> JSONObject:
    return {"spec": {"template": objects.template(**_pod_spec(restartPolicy="Never"))}}


def _rules() -> JSONObject:
    return {"rules": _many(300, lambda n: {"apiGroups": [f"g{n}.example"], "resources": ["a", "b"], "verbs": ["get"]})}


def _subjects() -> JSONObject:
    return {"subjects": _many(500, lambda number: {"kind": "User", "name": f"user-{number}"})}


def _webhooks(usual: JSONObject) -> JSONObject:
    return {"webhooks": _many(50, lambda number: usual["webhooks"][0] | {"name": f"w{number}.example.com"})}


def _paths(number: int) -> JSONObject:
    backend = {"service": {"name": "web", "port": {"number": 80}}}
    paths = [{"path": f"/{word}", "pathType": "Prefix", "backend": backend} for word in "abc"]
    return {"host": f"h{number}.example.com", "http": {"paths": paths}}


def _endpoint(number: int) -> JSONObject:
    target = {"kind": "Pod", "name": f"web-{number}", "namespace": "default"}
    return {"addresses": [address(number)], "conditions": {"ready": True}, "nodeName": "node-1", "targetRef": target}


def _device(number: int) -> JSONObject:
    attributes = {f"a{index}": {"int": index} for index in range(8)}
    return {"name": f"gpu-{number}", "attributes": attributes, "capacity": {"memory": {"value": "8Gi"}}}


def _in_spec(usual: JSONObject, **fields: Any) -> JSONObject:
    return {"spec": usual["spec"] | fields}


def _properties() -> JSONObject:
    leaves = {f"f{number}": {"type": "string", "description": "A setting."} for number in range(20)}
    return dict(_many(30, lambda number: (f"part{number}", {"type": "object", "properties": leaves})))


_LONG: dict[str, Callable[[JSONObject], JSONObject]] = {
    "Pod": lambda _: {"spec": _pod_spec()},
    "PodTemplate": lambda _: {"template": objects.template(**_pod_spec())},
    **dict.fromkeys(
        ("Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "ReplicationController"),
        lambda usual: _long_workload(usual["kind"]),
    ),
    "Job": lambda _: _long_job(),
    "CronJob": lambda usual: _in_spec(usual, jobTemplate=_long_job()),
    "ControllerRevision": lambda _: {"data": _long_workload("DaemonSet")},
    **dict.fromkeys(("ConfigMap", "Secret"), lambda _: {"data": _texts(1000), "type": None}),
    "Service": lambda _: {"spec": {"ports": _many(200, lambda number: {"name": f"p{number}", "port": 1 + number})}},
    "Endpoints": lambda _: {
        "subsets": [{"addresses": _many(1000, lambda n: {"ip": address(n)}), "ports": [{"port": 1}]}]
    },
    "EndpointSlice": lambda _: {"addressType": "IPv4", "endpoints": _many(1000, _endpoint, 1000)},
    "Ingress": lambda usual: _in_spec(usual, rules=_many(200, _paths)),
    "NetworkPolicy": lambda _: {
        "spec": {"ingress": [{"from": _many(1500, lambda n: {"ipBlock": {"cidr": f"{address(n)}/32"}})}]}
    },
    "Node": lambda usual: {
        "status": usual["status"] | {"images": _many(200, lambda n: {"names": [f"example.com/i{n}:1"], "sizeBytes": n})}
    },
    "ServiceAccount": lambda _: {"imagePullSecrets": _many(200, lambda number: {"name": f"login-{number}"})},
    "ResourceQuota": lambda _: {"spec": {"hard": dict(_many(200, lambda n: (f"count/things.g{n}.example", "5")))}},
    **dict.fromkeys(("Role", "ClusterRole"), lambda _: _rules()),
    **dict.fromkeys(("RoleBinding", "ClusterRoleBinding"), lambda _: _subjects()),
    **dict.fromkeys(("MutatingWebhookConfiguration", "ValidatingWebhookConfiguration"), _webhooks),
    "ValidatingAdmissionPolicy": lambda usual: _in_spec(
        usual,
        validations=_many(50, lambda n: {"expression": f"object.metadata.name != 'n{n}' || size(object.spec) > 1"}),
    ),
    "MutatingAdmissionPolicy": lambda usual: _in_spec(
        usual, mutations=_many(30, lambda _: usual["spec"]["mutations"][0])
    ),
    "FlowSchema": lambda usual: _in_spec(usual, rules=_many(100, lambda _: usual["spec"]["rules"][0])),
    "CustomResourceDefinition": lambda _: {"spec": objects.definition("widgets", "Widget", _properties())["spec"]},
    "ResourceSlice": lambda usual: _in_spec(usual, devices=_many(128, _device, 128)),
    "StorageClass": lambda _: {"parameters": _texts(50)},
    "CSINode": lambda _: {"spec": {"drivers": _many(50, lambda n: {"name": f"d{n}.example.com", "nodeID": "one"})}},
}
"""By kind, the fields that replace those of the usual object. Any other kind gets many labels and annotations."""


def _long(usual: JSONObject) -> JSONObject:
    if lengthen := _LONG.get(usual["kind"]):
        return {name: value for name, value in (usual | lengthen(usual)).items() if value is not None}
    return usual | {
        "metadata": usual["metadata"] | {"labels": dict.fromkeys(_texts(100), "value"), "annotations": _texts(200)}
    }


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


async def _life(obj: JSONObject, plane: Plane) -> Step:
    async def step(number: int) -> object:
        sent = _named(obj, plane.namespace, number)
        created = await plane.send("POST", plane.collection(sent), sent)
        changes = {"annotations": created["metadata"].get("annotations", {}) | {"step": "2"}, "finalizers": None}
        if obj["kind"] in _STATUS_BY_SERVER:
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
        rows |= {f"kind/{name}/usual": partial(_life, usual), f"kind/{name}/long": partial(_life, _long(usual))}
    return [group_of(rows, lambda _: ["--disable-admission-plugins=ServiceAccount"])]
