"""The objects of a large mesh: one Service and one service account for each workload, and its pods."""

from collections.abc import Iterator
from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.mesh.model.push_context import SERVICE_NAME

NAMESPACES = 10
TARGET_PORTS = 20
"""How many different ports the workloads listen on."""


class Pod(NamedTuple):
    """The ``number``-th pod of a mesh with so many ``services``, to whose workloads the pods belong in turn."""

    number: int
    services: int

    @property
    def workload(self) -> str:
        return f"service-{self.number % self.services}"

    @property
    def namespace(self) -> str:
        return f"team-{self.number % self.services % NAMESPACES}"

    @property
    def name(self) -> str:
        return f"{self.workload}-{self.number}"

    @property
    def address(self) -> str:
        return f"10.{self.number // 62500}.{self.number // 250 % 250}.{self.number % 250 + 1}"

    @property
    def node_id(self) -> str:
        return f"sidecar~{self.address}~{self.name}.{self.namespace}~{self.namespace}.svc.cluster.local"


def _object(version: str, kind: str, pod: Pod, name: str, labels: dict[str, str], **fields: object) -> JSONObject:
    metadata = {"name": name, "namespace": pod.namespace, "labels": labels}
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **fields}


def objects_of(workload: int, pods: int, services: int, *, is_first_ready: bool = True) -> Iterator[JSONObject]:
    """Yield a workload's Service, EndpointSlice and pods."""
    members = [Pod(number, services) for number in range(workload, pods, services)]
    first, port = members[0], 8000 + workload % TARGET_PORTS
    spec = {
        "clusterIP": f"10.96.{workload // 250}.{workload % 250 + 1}",
        "selector": {"app": first.workload},
        "ports": [{"name": "http", "port": 80, "targetPort": port}],
    }
    yield _object("v1", "Service", first, first.workload, {}, spec=spec)
    endpoints = [
        {
            "addresses": [pod.address],
            "conditions": {"ready": is_first_ready or pod is not first},
            "targetRef": {"kind": "Pod", "name": pod.name},
        }
        for pod in members
    ]
    fields = {"addressType": "IPv4", "endpoints": endpoints, "ports": [{"name": "http", "port": port}]}
    yield _object(
        "discovery.k8s.io/v1", "EndpointSlice", first, first.workload, {SERVICE_NAME: first.workload}, **fields
    )
    labels = {"app": first.workload, "version": "v1", "security.istio.io/tlsMode": "istio"}
    for pod in members:
        spec = {"serviceAccountName": pod.workload, "containers": [{"name": "app"}, {"name": "istio-proxy"}]}
        yield _object("v1", "Pod", pod, pod.name, labels, spec=spec, status={"podIP": pod.address})


STRICT = {
    "apiVersion": "security.istio.io/v1",
    "kind": "PeerAuthentication",
    "metadata": {"name": "default", "namespace": "istio-system"},
    "spec": {"mtls": {"mode": "STRICT"}},
}
