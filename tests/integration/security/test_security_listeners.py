"""Every place in the source that listens has a row here. tests/e2e/test_e2e_host_guard.py tries a cluster's sockets."""

import ast
from pathlib import Path

import pytest

import sextant
from sextant.foundation.clock import SystemClock
from sextant.foundation.lifecycle import running
from sextant.store.local import local_engine
from sextant.store.server import StoreServer
from sextant.wire.http.client import HttpClient
from sextant.wire.http.server import TCPListener

SOURCE = Path(sextant.__file__).parent
SERVERS = {"HttpServer", "GrpcServer"}
OTHER_SERVERS = {"start_server", "create_server", "ThreadingHTTPServer", "HTTPServer", "TCPServer"}
NOT_GUARDED = {
    "_docker/buildkit/policy.py": "a Unix socket, which no web page can reach",
    "_docker/buildkit/relay.py": "a Unix socket, which no web page can reach",
    "_docker/projects/sockets.py": "Unix sockets, which no web page can reach",
    "_docker/server.py": "a Unix socket, which no web page can reach",
    "apiserver/server.py": "authorizes every request",
    "extension/secure.py": "authorizes every request",
    "node/kubeletapi/server.py": "authenticates every request",
    "runtime/streaming/server.py": "each URL is a one-time secret",
    "testing/control.py": "requires a bearer token",
    "plan/changes/front.py": "TLS on loopback; every request needs a client certificate of the copy",
    "explore/run.py": "requires a client certificate, or passes the request to the API server",
    "explore/_connection.py": "admits one worker, by its secret",
    "simulation/_local/access.py": "passes each request to the API server",
    "simulation/_local/launch.py": "only tries whether a port is free",
    "mesh/xds/discovery_server.py": "takes only POSTs without an Origin, which no page can send",
    "mesh/server/pilot.py": "the same, on its xDS ports",
    "testing/http_stub.py": "stands in for any server in a test",
    "testing/mesh.py": "stands in for a pod in a test",
    "cli/kubectl/port_forward.py": "carries TCP",
    "dev/debugging/session.py": "carries TCP",
    "node/net/forwarder.py": "carries TCP",
    "cluster/balancer/component.py": "carries TCP",
    "cli/commands/console.py": "only binds the socket that the guarded console inherits",
    "cluster/_allowed_users.py": "only connects to itself",
    "cluster/_etcd_metrics_port.py": "only tries whether a port is free",
    "images/building/_slirp_hook.py": "carries TCP, in a build step's network",
    "node/dns/server.py": "speaks DNS",
    "node/services/healthcheck.py": "tells only the number of local endpoints, as kube-proxy does",
    "telemetry/receivers/sockets/streams.py": "takes lines over TCP",
}


def is_unguarded(call):
    name = getattr(call.func, "id", None) or getattr(call.func, "attr", None)
    opts_out = any(keyword.arg == "guard" and ast.unparse(keyword.value) == "None" for keyword in call.keywords)
    return opts_out if name in SERVERS else name in OTHER_SERVERS


def test_every_listener_has_the_guard_or_a_reason():
    texts = {path: path.read_text() for path in SOURCE.rglob("*.py")}
    found = {
        str(path.relative_to(SOURCE))
        for path, text in texts.items()
        if any(f"{name}(" in text for name in SERVERS | OTHER_SERVERS)
        if any(isinstance(node, ast.Call) and is_unguarded(node) for node in ast.walk(ast.parse(text)))
    }
    assert found == set(NOT_GUARDED)


@pytest.mark.parametrize(
    ("settings", "host", "origin", "status"),
    [
        ({}, "evil.example", "", 403),
        ({}, "", "http://evil.example", 403),
        ({}, "", "http://localhost:3000", 200),
        ({"origins": ("*",)}, "", "http://evil.example", 200),
        ({"advertised": ("http://etcd.example:2379",)}, "etcd.example:2379", "", 200),
    ],
)
async def test_the_store_serves_other_sites_only_where_a_flag_says_so(tmp_path, settings, host, origin, status):
    server = StoreServer(local_engine(tmp_path / "store", SystemClock()), [TCPListener()], **settings)
    async with running({"store": server}):
        client = HttpClient(f"http://127.0.0.1:{server.addresses[0][1]}", host=host)
        try:
            headers = [("origin", origin)] if origin else []
            assert (
                await client.request("POST", "/v3/kv/put", headers=headers, body=b'{"key":"YQ=="}')
            ).status == status
        finally:
            await client.close()
