"""The mesh's admission webhooks."""

import json

from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._systems.mesh.inject.pods import InjectionConfig
from sextant._systems.mesh.kubernetes.webhooks import review
from tests.support.ingresses import ingress, ingress_class
from tests.support.meshes import world_of


async def verdict(world, path, new, old=None):
    server = HttpServer(lambda request: review(world, InjectionConfig(), request), [TCPListener()])
    async with running({"webhooks": server}):
        client = HttpClient(f"http://127.0.0.1:{server.addresses[0][1]}")
        body = json.dumps({"request": {"object": new, "oldObject": old}}).encode()
        answer = await client.request("POST", path, body=body)
        await client.close()
    return json.loads(answer.body)["response"]


async def test_an_invalid_protected_path_is_admitted_if_it_is_stored_or_another_controllers():
    site = ingress(path="/(?!public)", by="nginx", use_regex="true", denylist_source_range="192.0.2.7")
    assert not (await verdict(world_of(ingress_class()), "/validate", site))["allowed"]
    assert (await verdict(world_of(ingress_class()), "/validate", site, site))["allowed"]
    assert (await verdict(world_of(ingress_class("nginx", "k8s.io/ingress-nginx")), "/validate", site))["allowed"]
