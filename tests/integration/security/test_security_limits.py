"""Deep and large input on the mesh's ports and the policy webhook is refused, and the server goes on."""

import json
import logging

import pytest

from sextant.addons.admissionpolicy.webhook import MAX_REVIEW_BYTES, Webhook
from sextant.foundation.lifecycle import running
from sextant.mesh.server.config import MeshConfig
from sextant.mesh.server.pilot import Pilot
from sextant.testing.ports import free_port
from sextant.wire.grpc.client import GrpcChannel
from sextant.wire.grpc.framing import GrpcError, Status
from sextant.wire.http.client import HttpClient
from sextant.wire.tls import ClientTLS

INSECURE = ClientTLS(insecure=True)
ADS = "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources"


def envoy_filter(depth):
    value = '{"a":' * depth + "1" + "}" * depth
    patch = f'{{"applyTo":"CLUSTER","patch":{{"operation":"MERGE","value":{value}}}}}'
    head = '"apiVersion":"networking.istio.io/v1alpha3","kind":"EnvoyFilter","metadata":{"name":"deep"}'
    return f'{{{head},"spec":{{"configPatches":[{patch}]}}}}'


async def post(url, path, body):
    client = HttpClient(url, INSECURE if url.startswith("https") else None)
    try:
        return await client.request("POST", path, body=body.encode())
    finally:
        await client.close()


@pytest.fixture(autouse=True)
def no_tracebacks(caplog):
    yield
    assert [record.message for record in caplog.get_records("call") if record.levelno >= logging.ERROR] == []


@pytest.fixture
async def mesh(tmp_path):
    addresses = {f"{name}_address": f"127.0.0.1:{free_port()}" for name in ("secure_grpc", "monitoring", "https")}
    config = MeshConfig(config_dir=tmp_path, grpc_address="", **addresses)
    async with running({"mesh": Pilot(config, None)}):
        yield config


@pytest.mark.parametrize("view", ["plan", "inject", "explain"])
async def test_deep_json_for_the_debug_pages(mesh, view):
    for body in ("[" * 200_000, '{"documents":' + "[" * 200_000):
        assert (await post(f"http://{mesh.monitoring_address}", f"/debug/{view}", body)).status == 400


@pytest.mark.parametrize("depth", [300, 1000, 200_000])
async def test_a_deep_object_is_not_admitted_or_planned(mesh, depth):
    reply = await post(
        f"https://{mesh.https_address}", "/validate", f'{{"request":{{"object":{envoy_filter(depth)}}}}}'
    )
    assert reply.status == 400 or not json.loads(reply.body)["response"]["allowed"]
    plan = await post(f"http://{mesh.monitoring_address}", "/debug/plan", f'{{"documents":[{envoy_filter(depth)}]}}')
    assert plan.status == 400


def length_delimited(number, data):
    size, length = len(data), bytearray()
    while size > 127:
        length.append(size & 127 | 128)
        size >>= 7
    return bytes([number << 3 | 2, *length, size]) + data


def deep_discovery_request():
    metadata = b""
    for _ in range(3000):  # a Struct's field, its value, and that value's Struct
        metadata = length_delimited(1, length_delimited(2, length_delimited(5, metadata)))
    return length_delimited(2, length_delimited(3, metadata))


@pytest.mark.parametrize(
    ("make", "code"),
    [(deep_discovery_request, Status.INVALID_ARGUMENT), (lambda: bytes(5 << 20), Status.RESOURCE_EXHAUSTED)],
)
async def test_deep_and_large_discovery_requests(mesh, make, code):
    channel = GrpcChannel(mesh.secure_grpc_address, INSECURE, message_bytes=8 << 20)

    async def ask():
        async with channel.stream(ADS) as call:
            await call.send(make())
            await call.receive()

    try:
        with pytest.raises(GrpcError) as caught:
            await ask()
    finally:
        await channel.close()
    assert caught.value.code == code


@pytest.mark.parametrize(
    ("body", "status"), [('{"request":{"a":' + "[" * 200_000, 400), (" " * (MAX_REVIEW_BYTES + 1), 413)], ids=[400, 413]
)
async def test_deep_and_large_reviews_for_a_policy(body, status):
    webhook = Webhook()
    webhook.evaluators["p"] = object()
    async with running({"webhook": webhook}):
        assert (await post(webhook.url, "/p", body)).status == status
