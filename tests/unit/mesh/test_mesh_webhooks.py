"""The mesh's admission webhooks."""

import base64
import json

import pytest

from sextant import __version__
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._systems.mesh.inject.pods import InjectionConfig
from sextant._systems.mesh.kubernetes.webhooks import review
from tests.support.ingresses import ingress, ingress_class
from tests.support.meshes import obj, world_of


async def verdict(world, path, new, old=None):
    server = HttpServer(lambda request: review(world, InjectionConfig(), request), [TCPListener()])
    async with running({"webhooks": server}):
        client = HttpClient(f"http://127.0.0.1:{server.addresses[0][1]}")
        body = json.dumps({"request": {"object": new, "oldObject": old}}).encode()
        answer = await client.request("POST", path, body=body)
        await client.close()
    return json.loads(answer.body)["response"]


@pytest.mark.parametrize(
    ("loaded", "injected"),
    [
        ([[], ["0.0.1"]], __version__),
        ([["0.1.0"], ["0.1.0", __version__]], "0.1.0"),
        ([["0.1.0", "0.2.0"], []], "0.2.0"),
        ([["0.1.0", __version__]], __version__),
    ],
)
async def test_the_image_that_the_nodes_have_is_injected(loaded, injected):
    nodes = [
        obj("Node", "", f"n{index}")
        | {"status": {"images": [{"names": [f"sextant.local/proxy:{tag}" for tag in tags]}]}}
        for index, tags in enumerate(loaded)
    ]
    response = await verdict(world_of(*nodes), "/inject", obj("Pod", "containers: [{name: web, image: web}]"))
    _, spec = json.loads(base64.b64decode(response["patch"]))
    assert {one["image"] for one in spec["value"]["initContainers"]} == {f"sextant.local/proxy:{injected}"}


async def test_an_invalid_protected_path_is_admitted_if_it_is_stored_or_another_controllers():
    site = ingress(path="/(?!public)", by="nginx", use_regex="true", denylist_source_range="192.0.2.7")
    assert not (await verdict(world_of(ingress_class()), "/validate", site))["allowed"]
    assert (await verdict(world_of(ingress_class()), "/validate", site, site))["allowed"]
    assert (await verdict(world_of(ingress_class("nginx", "k8s.io/ingress-nginx")), "/validate", site))["allowed"]
