"""A real Envoy on both sides of us: in front, ending mutual TLS for our servers, and as a TLS client."""

import asyncio
import contextlib
import json
from pathlib import Path

import pytest
from cryptography import x509

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.grpc import GrpcChannel, GrpcError, Services, Status
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Response, TransportError
from sextant._shared.wire.http.server import HttpServer, TCPListener
from tests.support.certificates import Authority
from tests.support.meshes import ENVOY, needs_envoy

pytestmark = [
    needs_envoy[0],
    pytest.mark.slow,
]

JANE = "spiffe://example.org/ns/default/sa/jane"
PROXY = "spiffe://example.org/ns/edge/sa/proxy"
BIG = b"0123456789abcdef" * (4 * 1024 * 1024 // 16)
TYPES = "type.googleapis.com/envoy.extensions"


def address(host: str, port: int) -> dict:
    return {"socket_address": {"address": host, "port_value": port}}


def listener(name: str, cluster: str, tls: dict | None = None) -> dict:
    manager = {
        "@type": f"{TYPES}.filters.network.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix": name,
        "codec_type": "AUTO",
        "forward_client_cert_details": "SANITIZE_SET",
        "set_current_client_cert_details": {"subject": True, "uri": True},
        "route_config": {
            "virtual_hosts": [
                {
                    "name": "all",
                    "domains": ["*"],
                    "routes": [{"match": {"prefix": "/"}, "route": {"cluster": cluster, "timeout": "0s"}}],
                }
            ]
        },
        "http_filters": [
            {"name": "router", "typed_config": {"@type": f"{TYPES}.filters.http.router.v3.Router"}},
        ],
    }
    chain = {"filters": [{"name": "http", "typed_config": manager}]}
    if tls is not None:
        chain["transport_socket"] = {"name": "tls", "typed_config": tls}
    return {"name": name, "address": address("127.0.0.1", 0), "filter_chains": [chain]}


def cluster(name: str, port: int, tls: dict | None = None) -> dict:
    http2 = {
        "@type": f"{TYPES}.upstreams.http.v3.HttpProtocolOptions",
        "explicit_http_config": {"http2_protocol_options": {}},
    }
    endpoint = {"endpoint": {"address": address("127.0.0.1", port)}}
    found = {
        "name": name,
        "type": "STATIC",
        "connect_timeout": "5s",
        "typed_extension_protocol_options": {f"{TYPES[20:]}.upstreams.http.v3.HttpProtocolOptions": http2},
        "load_assignment": {"cluster_name": name, "endpoints": [{"lb_endpoints": [endpoint]}]},
    }
    if tls is not None:
        found["transport_socket"] = {"name": "tls", "typed_config": tls}
    return found


def tls_context(kind: str, directory: Path, name: str, **options) -> dict:
    """Return a context that shows ``name``'s certificate and trusts the authority's."""
    return {
        "@type": f"{TYPES}.transport_sockets.tls.v3.{kind}TlsContext",
        "common_tls_context": {
            "alpn_protocols": ["h2", "http/1.1"],
            "tls_certificates": [
                {
                    "certificate_chain": {"filename": str(directory / f"{name}.pem")},
                    "private_key": {"filename": str(directory / f"{name}.key")},
                }
            ],
            "validation_context": {"trusted_ca": {"filename": str(directory / "ca.pem")}},
        },
        **options,
    }


@contextlib.asynccontextmanager
async def running(directory: Path, listeners: list[dict], clusters: list[dict]):
    """Run Envoy; gives the port of each listener by its name."""
    config = directory / "envoy.json"
    admin = directory / "admin"
    static = {"listeners": listeners, "clusters": clusters}
    config.write_text(json.dumps({"admin": {"address": address("127.0.0.1", 0)}, "static_resources": static}))
    arguments = ["-c", str(config), "--admin-address-path", str(admin), "--concurrency", "1", "-l", "warning"]
    with (directory / "envoy.log").open("wb") as log:
        process = await asyncio.create_subprocess_exec(
            str(ENVOY), *arguments, "--disable-hot-restart", stdout=log, stderr=log
        )
    try:
        yield await _listening(process, admin, len(listeners), directory / "envoy.log")
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


async def _listening(process, admin: Path, count: int, log: Path) -> dict[str, int]:
    """Return the ports of all listeners once they have some."""
    async with asyncio.timeout(20):
        while True:
            assert process.returncode is None, log.read_text()
            if admin.exists() and admin.read_text():
                client = HttpClient(f"http://{admin.read_text()}")
                with contextlib.suppress(TransportError):
                    found = json.loads((await client.request("GET", "/listeners?format=json")).body)
                    states = found.get("listener_statuses", [])
                    if len(states) == count:
                        await client.close()
                        return {s["name"]: s["local_address"]["socket_address"]["port_value"] for s in states}
                await client.close()
            await SystemClock().sleep(0.05)


async def handler(request) -> Response:
    """Say who the client is by both ways of knowing, or what was uploaded."""
    if request.path == "/big":
        return Response(200, [], BIG)
    if request.method == "POST":
        return Response(200, [], b"%d" % len(await request.body(1 << 30)))
    identity = request.peer.identity
    known = {
        "xfcc": request.headers.get_all("x-forwarded-client-cert"),
        "uris": list(identity.uris) if identity else [],
        "name": identity.common_name if identity else "",
    }
    return Response(200, [], json.dumps(known).encode())


def services() -> Services:
    def who(request, call):
        seen = dict(call.metadata).get("x-forwarded-client-cert", "")
        return " ".join([seen, *(call.peer.identity.uris if call.peer.identity else ())]).encode()

    def fail(request, call):
        raise GrpcError(Status.NOT_FOUND, "näh")

    async def chat(call):
        async for message in call:
            yield message * 2

    found = Services(message_bytes=8 << 20)
    found.unary("/t.T/Who", who)
    found.unary("/t.T/Echo", lambda request, call: request)
    found.unary("/t.T/Fail", fail)
    found.stream_stream("/t.T/Chat", chat)
    return found


@contextlib.asynccontextmanager
async def serving(tls=None):
    async with StandaloneHost("http") as host:
        server = HttpServer(handler, [TCPListener(tls=tls)], streams=services(), guard=None)
        await server.start(host)
        try:
            yield server
        finally:
            await server.stop()


@pytest.fixture
def authority(tmp_path):
    found = Authority(tmp_path)
    pair = found.issue("proxy", names=(x509.UniformResourceIdentifier(PROXY),))
    (tmp_path / "proxy.pem").write_bytes(pair.cert)
    (tmp_path / "proxy.key").write_bytes(pair.key)
    return found


async def traffic(url: str, tls=None) -> None:
    """What every path must carry: all shapes, big messages both ways, many calls at once, errors."""
    http = HttpClient(url, tls, http2=True)
    assert (await http.request("GET", "/big")).body == BIG
    assert (await http.request("POST", "/up", body=BIG)).body == b"%d" % len(BIG)
    await http.close()
    channel = GrpcChannel(url, tls, message_bytes=8 << 20)
    assert await channel.unary("/t.T/Echo", BIG) == BIG
    replies = await asyncio.gather(*(channel.unary("/t.T/Echo", b"%d" % n) for n in range(500)))
    assert replies == [b"%d" % n for n in range(500)]
    async with channel.stream("/t.T/Chat") as call:
        for size in (1, 1000, 300_000):
            await call.send(b"x" * size)
            assert await call.receive() == b"x" * size * 2
        await call.end()
        assert await call.receive() is None
    for path, status in (("/t.T/Fail", Status.NOT_FOUND), ("/t.T/None", Status.UNIMPLEMENTED)):
        with pytest.raises(GrpcError) as failure:
            await channel.unary(path, b"")
        assert failure.value.code is status
    await channel.close()


async def test_envoy_in_front_of_us_ends_mutual_tls(authority, tmp_path):
    """The handler sees who the client is by what Envoy says, and nothing that the client itself claims."""
    tls = tls_context("Downstream", tmp_path, "server", require_client_certificate=True)
    async with (
        serving() as server,
        running(tmp_path, [listener("front", "us", tls)], [cluster("us", server.addresses[0][1])]) as ports,
    ):
        url = f"https://127.0.0.1:{ports['front']}"
        jane = authority.client_tls(authority.issue("jane", names=(x509.UniformResourceIdentifier(JANE),)))
        for http2 in (False, True):
            client = HttpClient(url, jane, http2=http2)
            forged = [("x-forwarded-client-cert", "URI=spiffe://example.org/forged")]
            known = json.loads((await client.request("GET", "/", headers=forged)).body)
            await client.close()
            (said,) = known["xfcc"]
            assert f"URI={JANE}" in said
            assert 'Subject="CN=jane"' in said
            assert "forged" not in said
            assert known["uris"] == []
        channel = GrpcChannel(url, jane)
        assert f"URI={JANE}".encode() in await channel.unary("/t.T/Who", b"")
        await channel.close()
        await traffic(url, jane)
        stranger = HttpClient(url, authority.client_tls())
        with pytest.raises(TransportError):
            await stranger.request("GET", "/")
        await stranger.close()
        assert server.stats.abuses == {}
        assert server.stats.h2_connections == server.stats.accepted


async def test_envoy_as_a_client_with_a_certificate(authority, tmp_path):
    """Our server ends mutual TLS itself and knows the proxy by its SPIFFE name."""
    tls = tls_context("Upstream", tmp_path, "proxy", sni="localhost")
    async with (
        serving(authority.server_tls()) as server,
        running(tmp_path, [listener("side", "us")], [cluster("us", server.addresses[0][1], tls)]) as ports,
    ):
        url = f"http://127.0.0.1:{ports['side']}"
        client = HttpClient(url, http2=True)
        known = json.loads((await client.request("GET", "/")).body)
        await client.close()
        assert (known["name"], known["uris"]) == ("proxy", [PROXY])
        channel = GrpcChannel(url)
        assert (await channel.unary("/t.T/Who", b"")).decode().split() == [PROXY]
        await channel.close()
        await traffic(url)
        assert server.stats.abuses == {}
        assert server.stats.handshake_failures == 0
