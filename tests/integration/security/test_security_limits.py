"""Deep and large input on the mesh's ports and the policy webhook is refused, and the server goes on."""

import json
import logging
import subprocess
import sys
import threading

import pytest

from sextant._cluster.addons.admissionpolicy.webhook import MAX_REVIEW_BYTES, Webhook
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.grpc.client import GrpcChannel
from sextant._shared.wire.grpc.framing import GrpcError, Status
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.tls import ClientTLS
from sextant._systems.mesh.kubernetes import webhooks
from sextant._systems.mesh.server import load_reports, monitoring
from sextant._systems.mesh.server.config import MeshConfig
from sextant._systems.mesh.server.pilot import Pilot
from sextant._systems.mesh.xds import discovery_server
from sextant._systems.mesh.xds.documents import message
from sextant._systems.mesh.xds.resources import CLUSTER, LISTENER
from sextant._tools.testkit.ports import free_port
from tests.support.waits import becomes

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


def threads_of(monkeypatch, module, name):
    """Return the list that receives the thread of each call of a function."""

    def spy(*arguments, **options):
        threads.append(threading.current_thread())
        return function(*arguments, **options)

    threads, function = [], getattr(module, name)
    monkeypatch.setattr(module, name, spy)
    return threads


@pytest.mark.parametrize(
    ("path", "module", "work"),
    [
        ("/validate", webhooks, "problems"),
        ("/inject", webhooks, "inject"),
        ("/debug/plan", monitoring, "plan"),
        ("/debug/inject", monitoring, "inject_manifest"),
    ],
)
async def test_manifests_are_processed_off_the_event_loop(mesh, monkeypatch, path, module, work):
    pod = {"kind": "Pod", "metadata": {"name": "p"}, "spec": {"containers": [{"name": "c"}]}}
    document = pod if "inject" in path else json.loads(envoy_filter(1))
    url = f"https://{mesh.https_address}" if module is webhooks else f"http://{mesh.monitoring_address}"
    threads = threads_of(monkeypatch, module, work)
    reply = await post(url, path, json.dumps({"request": {"object": document}, "documents": [document]}))
    assert reply.status < 500
    assert threads
    assert threading.current_thread() not in threads


async def test_bodies_past_the_limits_of_the_mesh(mesh):
    for url, path, limit in (
        (f"https://{mesh.https_address}", "/validate", webhooks.MAX_REVIEW_BYTES),
        (f"http://{mesh.monitoring_address}", "/debug/plan", monitoring.MAX_BODY_BYTES),
        (f"http://{mesh.monitoring_address}", "/debug/explain", monitoring.MAX_QUESTION_BYTES),
    ):
        assert (await post(url, path, " " * (limit + 1))).status == 413


async def test_a_large_discovery_request_is_decoded_off_the_event_loop_and_keeps_its_place(monkeypatch):
    server, port, threads = (
        discovery_server.Discovery(),
        free_port(),
        threads_of(monkeypatch, discovery_server, "decode_request"),
    )
    server.set([])
    padding = length_delimited(1, b"v" * discovery_server.LARGE_REQUEST_BYTES)
    async with server.listening("127.0.0.1", port):
        channel = GrpcChannel(f"127.0.0.1:{port}")
        try:
            async with channel.stream(ADS) as call:
                await call.send(padding + length_delimited(4, LISTENER.encode()))
                await call.send(length_delimited(4, CLUSTER.encode()))
                assert LISTENER.encode() in await call.receive()
                assert CLUSTER.encode() in await call.receive()
        finally:
            await channel.close()
    assert threads[0] is not threading.current_thread()


@pytest.mark.parametrize(("tail", "code"), [(b"", Status.UNAUTHENTICATED), (b"\xff", Status.INVALID_ARGUMENT)])
async def test_a_large_load_report_without_credentials_is_decoded_off_the_event_loop(mesh, monkeypatch, tail, code):
    channel, threads = GrpcChannel(mesh.secure_grpc_address, INSECURE), threads_of(monkeypatch, load_reports, "_decode")
    try:
        async with channel.stream(load_reports.STREAM_LOAD_STATS) as call:
            await call.send(length_delimited(2, b"") * discovery_server.LARGE_REQUEST_BYTES + tail)
            with pytest.raises(GrpcError) as caught:
                await call.receive()
    finally:
        await channel.close()
    assert caught.value.code == code
    assert threads[0] is not threading.current_thread()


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


async def test_a_large_load_report_is_counted(tmp_path):
    stats = {"total_issued_requests": 3, "total_error_requests": 1}
    cluster = {"cluster_name": "outbound|80||web.shop.svc.cluster.local", "upstream_locality_stats": [stats]}
    node = {"id": "sidecar~10.0.0.1~caller.shop~shop.svc.cluster.local"}
    report = message("envoy.service.load_stats.v3.LoadStatsRequest", {"node": node, "cluster_stats": [cluster] * 1000})
    addresses = {f"{name}_address": f"127.0.0.1:{free_port()}" for name in ("grpc", "monitoring")}
    config = MeshConfig(config_dir=tmp_path, secure_grpc_address="", https_address="", **addresses)

    async def edges():
        found = json.loads((await post(f"http://{config.monitoring_address}", "/debug/traffic", "")).body)
        return [(edge["destination"], edge["requests"], edge["errors"]) for edge in found]

    async with running({"mesh": Pilot(config, None)}):
        channel = GrpcChannel(config.grpc_address)
        try:
            async with channel.stream(load_reports.STREAM_LOAD_STATS) as call:
                await call.send(report.SerializeToString())
                await becomes(edges, [("web.shop", 3000, 1000)])
        finally:
            await channel.close()


def test_threads_that_load_envoys_types_at_once_get_the_same_classes():
    program = """
from concurrent.futures import ThreadPoolExecutor
from sextant._systems.mesh.xds.types import message_class
print(len(set(ThreadPoolExecutor(4).map(message_class, ["Cluster"] * 4))))
"""
    assert subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout == "1\n"
