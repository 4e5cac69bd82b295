"""Every place in the source that listens has a row here. tests/e2e/test_e2e_host_guard.py tries a cluster's sockets."""

import ast
from pathlib import Path

import pytest

import sextant
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.server import TCPListener
from sextant._systems.etcd.local import local_engine
from sextant._systems.etcd.server import StoreServer

SOURCE = Path(sextant.__file__).parent
SERVERS = {"HttpServer", "GrpcServer"}
OTHER_SERVERS = {"start_server", "create_server", "ThreadingHTTPServer", "HTTPServer", "TCPServer"}
NOT_GUARDED = {
    "_systems/containers/docker/buildkit/policy.py": "a Unix socket, which no web page can reach",
    "_systems/containers/docker/buildkit/relay.py": "a Unix socket, which no web page can reach",
    "_systems/containers/docker/projects/sockets.py": "Unix sockets, which no web page can reach",
    "_systems/containers/docker/server.py": "a Unix socket, which no web page can reach",
    "_systems/kubernetes/apiserver/server.py": "authorizes every request",
    "_systems/kubernetes/extension/secure.py": "authorizes every request",
    "_systems/kubernetes/node/kubeletapi/server.py": "authenticates every request",
    "_systems/containers/runtime/streaming/server.py": "each URL is a one-time secret",
    "_tools/testkit/control.py": "requires a bearer token",
    "_tools/plan/changes/front.py": "TLS on loopback; every request needs a client certificate of the copy",
    "_tools/explore/run.py": "requires a client certificate, or passes the request to the API server",
    "_tools/explore/connection.py": "admits one worker, by its secret",
    "_tools/simulation/local/access.py": "passes each request to the API server",
    "_tools/simulation/local/launch.py": "only tries whether a port is free",
    "_systems/mesh/xds/discovery_server.py": "takes only POSTs without an Origin, which no page can send",
    "_systems/mesh/server/pilot.py": "the same, on its xDS ports",
    "_tools/testkit/http_stub.py": "stands in for any server in a test",
    "_tools/testkit/mesh.py": "stands in for a pod in a test",
    "_tools/cli/kubectl/port_forward.py": "carries TCP",
    "_tools/dev/debugging/session.py": "carries TCP",
    "_systems/kubernetes/node/net/forwarder.py": "carries TCP",
    "_cluster/balancer/component.py": "carries TCP",
    "_tools/cli/commands/console.py": "only binds the socket that the guarded console inherits",
    "_cluster/allowed_users.py": "only connects to itself",
    "_cluster/etcd_metrics_port.py": "only tries whether a port is free",
    "_shared/images/building/slirp_hook.py": "carries TCP, in a build step's network",
    "_systems/kubernetes/node/dns/server.py": "speaks DNS",
    "_systems/kubernetes/node/services/healthcheck.py": "tells only the number of local endpoints, as kube-proxy does",
    "_systems/collector/receivers/sockets/streams.py": "takes lines over TCP",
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
