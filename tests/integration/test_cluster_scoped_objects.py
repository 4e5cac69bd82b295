"""A namespace in a cluster-scoped object is dropped by every kind of write, as kube-apiserver does."""

import orjson

from sextant._shared.kube.client.resources import CLUSTERROLES, NAMESPACES
from sextant._tools.simulation.cluster import Cluster, ClusterOptions

WRITES = [
    ("POST", "a", "application/json"),
    ("PUT", "a", "application/json"),
    ("PATCH", "a", "application/merge-patch+json"),
    ("PATCH", "a", "application/apply-patch+yaml"),
    ("PATCH", "b", "application/apply-patch+yaml"),
]


async def test_a_namespace_is_dropped():
    async with Cluster(ClusterOptions((), scheduler=False)) as cluster:
        for resource in (NAMESPACES, CLUSTERROLES):
            for number, (method, name, content_type) in enumerate(WRITES):
                metadata = {"name": name, "namespace": "absent", "labels": {f"write-{number}": ""}}
                body = orjson.dumps({"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata})
                path = resource.path("", "" if method == "POST" else name)
                await cluster.client().request(method, path, [("fieldManager", "me")], body, content_type=content_type)
                stored = (await cluster.client().get(resource, name))["metadata"]
                assert f"write-{number}" in stored["labels"]
                assert "namespace" not in stored
