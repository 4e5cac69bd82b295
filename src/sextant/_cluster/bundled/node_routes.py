"""Paths of the API server that nodes may read."""

import asyncio
from pathlib import Path

from sextant._cluster.bundled.objects import MANAGED_BY
from sextant._cluster.keys.distribution import CA_PATH
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.resources import CLUSTERROLEBINDINGS, CLUSTERROLES
from sextant._shared.wire.http.messages import Response
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.server import ApiServer


async def serve_ca_bundle(server: ApiServer, file: Path) -> None:
    async def handle(_context: RequestContext) -> Response:
        return Response(200, [("content-type", "application/x-pem-file")], await asyncio.to_thread(file.read_bytes))

    server.routes.paths[CA_PATH] = handle
    await allow_nodes(server, "system:sextant:ca-reader", CA_PATH)


async def allow_nodes(server: ApiServer, name: str, path: str) -> None:
    """Create the ClusterRole ``name`` for reading ``path``, and bind it. A role or binding that exists stays."""
    role: JSONObject = {"rules": [{"verbs": ["get", "head"], "nonResourceURLs": [path]}]}
    binding: JSONObject = {
        "roleRef": {"apiGroup": CLUSTERROLES.group, "kind": CLUSTERROLES.kind, "name": name},
        "subjects": [{"apiGroup": CLUSTERROLES.group, "kind": "Group", "name": "system:nodes"}],
    }
    for resource, fields in ((CLUSTERROLES, role), (CLUSTERROLEBINDINGS, binding)):
        wanted = {"metadata": {"name": name, "labels": dict(MANAGED_BY)}, **fields}
        with suppress_status("AlreadyExists"):
            await server.registry.store_of(resource.group, resource.plural).create(wanted)
