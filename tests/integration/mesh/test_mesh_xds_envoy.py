"""A real Envoy configured by our discovery server: it starts, follows changes, and rejects bad resources."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from unittest.mock import Mock, patch

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Response, TransportError
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._systems.mesh.xds import Discovery, Refusal, planning
from sextant._tools.testkit.ports import free_port
from tests.support.meshes import ENVOY, needs_envoy
from tests.support.waits import becomes

pytestmark = needs_envoy
FILTERS = "type.googleapis.com/envoy.extensions.filters"
ADS: dict[str, Any] = {"ads": {}, "resource_api_version": "V3"}


def socket(port: int) -> dict[str, Any]:
    return {"socket_address": {"address": "127.0.0.1", "port_value": port}}


def document(kind: str, fields: dict[str, Any]) -> dict[str, Any]:
    return {"@type": f"type.googleapis.com/envoy.{kind}", **fields}


def cluster(name: str) -> Any:
    eds = {"eds_config": ADS}
    return document(
        "config.cluster.v3.Cluster", {"name": name, "type": "EDS", "connect_timeout": "20s", "eds_cluster_config": eds}
    )


def endpoints(name: str, port: int) -> Any:
    endpoint = {"endpoint": {"address": socket(port)}}
    return document(
        "config.endpoint.v3.ClusterLoadAssignment", {"cluster_name": name, "endpoints": [{"lb_endpoints": [endpoint]}]}
    )


def routes(cluster_name: str) -> Any:
    route = {"match": {"prefix": "/"}, "route": {"cluster": cluster_name}}
    host = {"name": "all", "domains": ["*"], "routes": [route]}
    return document("config.route.v3.RouteConfiguration", {"name": "main", "virtual_hosts": [host]})


def listener(port: int, prefix: str = "in") -> Any:
    manager = {
        "@type": f"{FILTERS}.network.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix": prefix,
        "rds": {"route_config_name": "main", "config_source": ADS},
        "http_filters": [{"name": "router", "typed_config": {"@type": f"{FILTERS}.http.router.v3.Router"}}],
    }
    chain = {"filters": [{"name": "http", "typed_config": manager}]}
    return document("config.listener.v3.Listener", {"name": "in", "address": socket(port), "filter_chains": [chain]})


def bootstrap(port: int, api_type: str) -> dict[str, Any]:
    service = [{"envoy_grpc": {"cluster_name": "xds"}}]
    http2 = {"explicit_http_config": {"http2_protocol_options": {}}}
    options = {"@type": "type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions", **http2}
    server = {
        "name": "xds",
        "typed_extension_protocol_options": {"envoy.extensions.upstreams.http.v3.HttpProtocolOptions": options},
        "load_assignment": {
            "cluster_name": "xds",
            "endpoints": [{"lb_endpoints": [{"endpoint": {"address": socket(port)}}]}],
        },
    }
    ads = {"api_type": api_type, "transport_api_version": "V3", "grpc_services": service}
    return {
        "node": {"id": "edge", "cluster": "tests", "metadata": {"GENERATOR": "envoy"}},
        "admin": {"address": socket(0)},
        "dynamic_resources": {"ads_config": ads, "cds_config": ADS, "lds_config": ADS},
        "static_resources": {"clusters": [server]},
    }


@asynccontextmanager
async def backend(name: str) -> AsyncIterator[int]:
    async def answer(_request: Any) -> Response:
        return Response(200, [], name.encode())

    server = HttpServer(answer, [TCPListener()], guard=None)
    async with running({"backend": server}):
        yield server.addresses[0][1]


@asynccontextmanager
async def envoy(directory: Path, xds_port: int, api_type: str = "DELTA_GRPC") -> AsyncIterator[None]:
    file = directory / "envoy.json"
    file.write_text(json.dumps(bootstrap(xds_port, api_type)))
    assert ENVOY is not None
    with (directory / "envoy.log").open("wb") as log:
        arguments = ("-c", str(file), "--disable-hot-restart", "--concurrency", "1", "-l", "warning")
        process = await asyncio.create_subprocess_exec(ENVOY, *arguments, stdout=log, stderr=log)
        try:
            yield
        finally:
            process.terminate()
            await process.wait()


async def get(port: int) -> str:
    client = HttpClient(f"http://127.0.0.1:{port}")
    try:
        response = await client.request("GET", "/")
        return response.body.decode() if response.status == 200 else str(response.status)
    finally:
        await client.close()


async def until(port: int, wanted: str) -> None:
    async with asyncio.timeout(20):
        while True:
            try:
                if await get(port) == wanted:
                    return
            except TransportError:
                pass
            await SystemClock().sleep(0.02)


@pytest.mark.parametrize("api_type", ["DELTA_GRPC", "GRPC"])
async def test_requests_follow_a_new_cluster_without_one_that_fails(tmp_path: Path, api_type: str) -> None:
    discovery, port = Discovery(), free_port()
    async with backend("blue") as blue, backend("green") as green, discovery.listening() as (_, xds):
        discovery.set([cluster("blue"), endpoints("blue", blue), listener(port), routes("blue")])
        async with envoy(tmp_path, xds, api_type):
            await until(port, "blue")
            seen = []
            for turn in range(6):
                name, there = (("green", green), ("blue", blue))[turn % 2]
                discovery.set([cluster(name), endpoints(name, there), listener(port), routes(name)])
                async with asyncio.timeout(10):
                    while not seen or seen[-1] != name:
                        seen.append(await get(port))
            assert set(seen) == {"blue", "green"}


async def test_a_bad_listener_is_refused_and_the_old_one_goes_on(tmp_path: Path) -> None:
    refusals: list[Refusal] = []
    discovery, port = Discovery(refused=refusals.append), free_port()
    async with backend("blue") as blue, discovery.listening() as (_, xds):
        good = [cluster("blue"), endpoints("blue", blue), routes("blue")]
        discovery.set([*good, listener(port)])
        async with envoy(tmp_path, xds):
            await until(port, "blue")
            discovery.set([*good, listener(port, prefix="")])
            async with asyncio.timeout(10):
                while not refusals:
                    await SystemClock().sleep(0.02)
            assert (refusals[0].node.id, refusals[0].names) == ("edge", ("in",))
            assert "stat_prefix" in refusals[0].reason.lower().replace("statprefix", "stat_prefix")
            assert await get(port) == "blue"
            assert len(refusals) == 1


async def test_a_proxy_goes_on_without_its_control_plane_and_finds_it_again(tmp_path: Path) -> None:
    port, xds = free_port(), free_port()
    async with backend("blue") as blue, backend("green") as green, envoy(tmp_path, xds):
        for name, there in (("blue", blue), ("green", green)):
            discovery = Discovery()
            discovery.set([cluster(name), endpoints(name, there), listener(port), routes(name)])
            async with discovery.listening(port=xds):
                await until(port, name)
                await becomes(lambda found=discovery: found.is_settled)  # the old cluster is removed after its route
            assert await get(port) == name
        restarted = Discovery()
        restarted.serve(discovery.groups[""].served)
        sent = Mock(wraps=planning.frame_delta_response)
        with patch.object(planning, "frame_delta_response", sent):
            async with restarted.listening(port=xds):
                while not (restarted.is_settled and any(len(c.exchange.subscriptions) == 4 for c in restarted.clients)):
                    await SystemClock().sleep(0.05)
        assert [call.args[2] for call in sent.call_args_list] == [[], []], "it has every resource already"
