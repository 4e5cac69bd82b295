"""Which of the host's paths API objects open to the confined inference server."""

import json
from pathlib import Path

from sextant._cluster.confinement.objects import model_paths, module_paths
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._tools.simulation.cluster import Cluster, ClusterOptions


async def test_only_allowed_paths_are_granted_before_the_kinds_are_defined():
    exemption = {"object": "InferenceService default/m", "generation": 1, "allow": ["/old/m.onnx", "127.0.0.1:80"]}
    lists = {
        "sextant-egress": {"allow": "# /commented\r\n /srv/models \r\n10.0.0.0/8"},
        "sextant-egress-exemptions": {"a": json.dumps(exemption), "b": "damaged"},
    }
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster:
        client = cluster.client()
        for name, data in lists.items():
            for namespace, content in (("kube-system", data), ("default", {"allow": "/of-a-tenant"})):
                manifest = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": content}
                await client.create(CONFIGMAPS, manifest, namespace)
        assert await model_paths(client) == await module_paths(client) == [Path("/srv/models")]
