"""A sidecar's probe port, which is outside mutual TLS and authorization, on a real Envoy."""

import asyncio
import contextlib
import json

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._systems.mesh.inject.bootstrap import pod_bootstrap
from sextant._tools.testkit.ports import free_port
from tests.support.meshes import ENVOY, needs_envoy

pytestmark = needs_envoy
PATH = "/app-health/app/readyz"
PAGE = "/app-health/app/livez"
HOOK = "/app-lifecycle/app/prestopz"


async def answer_to(port, line, rest="\r\n"):
    async with asyncio.timeout(40):
        while True:
            with contextlib.suppress(ConnectionRefusedError):
                reader, writer = await asyncio.open_connection("127.0.0.1", port)
                break
            await SystemClock().sleep(0.05)
        try:
            writer.write(f"{line} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{rest}".encode())
            return await reader.read()
        finally:
            writer.close()


async def status_of(port, line, rest="\r\n"):
    return int((await answer_to(port, line, rest)).split()[1])


async def test_only_the_probes_own_request_reaches_the_application_and_a_redirect_is_success():
    seen = []

    async def application(request):
        seen.append((request.method, request.path, request.raw_query))
        headers = [("location", "/login"), ("set-cookie", "a=1"), ("set-cookie", "b=2")]
        return Response(200 if request.path == "/" else 302, headers, b"~" * (2 << 20))

    server, port = HttpServer(application, [TCPListener("127.0.0.1", 0)]), free_port()
    async with running({"application": server}):
        probe = {"kind": "httpGet", "path": "/ready?deep=1", "port": server.addresses[0][1]}
        probes = {PATH: probe, HOOK: probe | {"path": "/drain"}, PAGE: probe | {"path": "/"}}
        static = pod_bootstrap({"id": "it", "cluster": "it"}, "127.0.0.1:1", probes)["static_resources"]
        listener = static["listeners"][-1]
        listener["address"]["socket_address"] = {"address": "127.0.0.1", "port_value": port}
        document = json.dumps({"static_resources": {"listeners": [listener], "clusters": static["clusters"][-3:]}})
        flags = ("--disable-hot-restart", "-l", "warning", "--config-yaml")
        envoy = await asyncio.create_subprocess_exec(ENVOY, *flags, document.replace("$(INSTANCE_IP)", "127.0.0.1"))
        try:
            for path, size in ((PATH, 0), (PAGE, 10 << 10)):
                answer = await answer_to(port, f"GET {path}")
                assert (answer.split()[1], answer.count(b"~")) == (b"200", size)
                assert answer.endswith(b"\r\n0\r\n\r\n")
                assert b"cookie" not in answer
                assert b"/login" not in answer
            assert await status_of(port, f"GET {HOOK}") == 200
            assert await status_of(port, f"DELETE {PATH}") == 404
            assert await status_of(port, f"GET {PATH}?order=7") == 404
            assert await status_of(port, f"GET {PATH}", "Content-Length: 3\r\n\r\na=1") == 400
            assert await status_of(port, f"GET {PATH}", "Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\n\r\n") == 400
        finally:
            envoy.kill()
            await envoy.wait()
    assert seen == [("GET", "/ready", "deep=1"), ("GET", "/", ""), ("GET", "/drain", "")]
