"""Workloads after those of upstream's scheduler_perf, under their names."""

from collections.abc import Callable
from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.scheduler.selectors import HOSTNAME, PREFERRED, REQUIRED, ZONE
from sextant._tools.testkit.scheduling.documents import node_document, pod_document

GREEN = {"color": "green"}


class Shape(NamedTuple):
    """``spec(number)`` is what a measured pod has beyond 100m CPU and 500Mi."""

    name: str
    spec: Callable[[int], JSONObject]
    has_service: bool = False


def nodes(count: int) -> list[JSONObject]:
    return [node_document(f"node-{number}", "4", {ZONE: f"zone-{number % 3}"}) for number in range(count)]


def pods(shape: Shape, count: int) -> list[JSONObject]:
    return [
        pod_document(f"pod-{number}", **{"cpu": "100m", "labels": GREEN, **shape.spec(number)})
        for number in range(count)
    ]


def _spread(when: str) -> JSONObject:
    return {
        "topologySpreadConstraints": [
            {"maxSkew": 5, "topologyKey": ZONE, "whenUnsatisfiable": when, "labelSelector": {"matchLabels": GREEN}}
        ]
    }


def _affinity(kind: str, when: str, key: str) -> JSONObject:
    term = {"topologyKey": key, "labelSelector": {"matchLabels": GREEN}}
    return {"affinity": {kind: {when: [term if when == REQUIRED else {"weight": 1, "podAffinityTerm": term}]}}}


def _on_nodes(part: str, key: str, *values: str) -> JSONObject:
    return {
        "affinity": {
            "nodeAffinity": {
                REQUIRED: {"nodeSelectorTerms": [{part: [{"key": key, "operator": "In", "values": values}]}]}
            }
        }
    }


BASIC = Shape("SchedulingBasic", lambda _: {})
SHAPES = (
    BASIC,
    Shape("SchedulingDaemonset", lambda number: _on_nodes("matchFields", "metadata.name", f"node-{number}")),
    Shape("SchedulingNodeAffinity", lambda _: _on_nodes("matchExpressions", ZONE, "zone-0", "zone-1")),
    Shape("TopologySpreading", lambda _: _spread("DoNotSchedule")),
    Shape("PreferredTopologySpreading", lambda _: _spread("ScheduleAnyway")),
    Shape("DefaultTopologySpreading", lambda _: {}, has_service=True),
    Shape("SchedulingPodAffinity", lambda _: _affinity("podAffinity", REQUIRED, ZONE)),
    Shape("SchedulingPodAntiAffinity", lambda _: _affinity("podAntiAffinity", REQUIRED, HOSTNAME)),
    Shape("SchedulingPreferredPodAffinity", lambda _: _affinity("podAffinity", PREFERRED, HOSTNAME)),
    Shape("SchedulingPreferredPodAntiAffinity", lambda _: _affinity("podAntiAffinity", PREFERRED, HOSTNAME)),
)
TEMPLATES = Shape("50 templates", lambda number: {"cpu": f"{100 + number % 50}m"})
DIFFERENT = Shape("all different", lambda number: {"cpu": f"{100 + number % 900}m", "memory": f"{100 + number}Mi"})

DRIVER = "gpu.example.com"
DEVICE_CLASS = {
    "metadata": {"name": DRIVER},
    "spec": {"selectors": [{"cel": {"expression": f'device.driver == "{DRIVER}"'}}]},
}


def eight_devices(node: JSONObject) -> JSONObject:
    """Return a node's ResourceSlice. As in a real driver's, no two devices have the same attributes."""
    name = node["metadata"]["name"]
    devices = [
        {
            "name": f"gpu-{number}",
            "attributes": {"uuid": {"string": f"{name}-{number}"}, "numa": {"int": number // 4}},
            "capacity": {"memory": {"value": "80Gi" if number % 2 else "40Gi"}},
        }
        for number in range(8)
    ]
    pool = {"name": name, "generation": 1, "resourceSliceCount": 1}
    return {"metadata": {"name": name}, "spec": {"driver": DRIVER, "nodeName": name, "pool": pool, "devices": devices}}


def _claim_template(name: str, request: JSONObject, constraints: list[JSONObject]) -> JSONObject:
    requests = [{"name": "gpu", "exactly": {"deviceClassName": DRIVER, **request}}]
    spec = {"devices": {"requests": requests, "constraints": constraints}}
    return {"metadata": {"name": name, "namespace": "default"}, "spec": {"spec": spec}}


_IS_LARGE = f'device.capacity["{DRIVER}"].memory.isGreaterThan(quantity("64Gi"))'
CLAIM_TEMPLATES = (
    _claim_template("gpu-0", {}, []),
    _claim_template("gpu-1", {"selectors": [{"cel": {"expression": _IS_LARGE}}]}, []),
    _claim_template("gpu-2", {"count": 2}, [{"matchAttribute": f"{DRIVER}/numa"}]),
)
WITH_CLAIM = Shape(
    "SchedulingWithResourceClaimTemplate",
    lambda number: {"resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": f"gpu-{number % 3}"}]},
)
