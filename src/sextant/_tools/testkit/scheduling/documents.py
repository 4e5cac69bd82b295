"""Minimal Node and Pod objects for scheduler tests."""

from collections.abc import Mapping
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.resources import NODES
from sextant._shared.kube.client.rest import RestClient


def node_document(name: str, cpu: str = "4", labels: Mapping[str, str] | None = None, **spec: Any) -> JSONObject:
    amounts = {"cpu": cpu, "memory": "32Gi", "pods": "110"}
    meta = {"name": name, "labels": {"kubernetes.io/hostname": name, **(labels or {})}}
    return {"metadata": meta, "spec": spec, "status": {"allocatable": amounts, "capacity": amounts}}


def pod_document(
    name: str, cpu: str = "1", labels: Mapping[str, str] | None = None, *, memory: str = "500Mi", **spec: Any
) -> JSONObject:
    """Return a minimal Pod with one container that requests ``cpu`` and ``memory``.

    Other keyword arguments become fields of its spec, except ``ports``, which are the container's. The pod has no grace
    period, so deleting it needs no kubelet.
    """
    container = {
        "name": "c",
        "image": "pause",
        "resources": {"requests": {"cpu": cpu, "memory": memory}},
        "ports": spec.pop("ports", []),
    }
    plain = {"containers": [container], "automountServiceAccountToken": False, "terminationGracePeriodSeconds": 0}
    return {"metadata": {"name": name, "namespace": "default", "labels": dict(labels or {})}, "spec": plain | spec}


async def register_node(client: RestClient, node: JSONObject) -> None:
    """Create a Node and remove its not-ready taint, which otherwise stays until a kubelet reports it ready."""
    await client.create(NODES, node)
    await client.patch(NODES, node["metadata"]["name"], {"spec": {"taints": node["spec"].get("taints")}})
