"""Registries on loopback with the habits of real ones: token servers, redirects and limits on uploads."""

import asyncio
import contextlib
import json
from base64 import b64encode
from urllib.parse import parse_qs

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.images.oci.manifest import (
    OCI_CONFIG,
    OCI_INDEX,
    OCI_MANIFEST,
    Descriptor,
    digest_of,
    write_manifest,
)
from sextant._shared.images.oci.platform import host_platform
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener


class NotingClock(SystemClock):
    """Notes each pause in place of making it."""

    def __init__(self):
        self.pauses = []

    async def sleep(self, seconds):
        self.pauses.append(seconds)


def basic(login):
    return f"Basic {b64encode(login.encode()).decode()}"


def docker_config(directory, logins=(), **more):
    """Write a ``config.json`` with ``logins``, which map hosts to ``user:password``."""
    auths = {host: {"auth": basic(login).removeprefix("Basic ")} for host, login in dict(logins).items()}
    (directory / "config.json").write_text(json.dumps({"auths": auths, **more}))


class MockRegistry:
    """With a ``login`` it wants tokens, which its token server gives for that login or as its refresh token.

    ``override`` may answer any request first, and ``guarded`` any that has a valid token.
    """

    def __init__(self, login=""):
        self.login = login
        self.host = self.url = ""
        self.blobs, self.manifests, self.requests, self.scopes = {}, {}, [], []
        self.override = self.guarded = None
        self.lifetime = 300
        self._uploaded = b""

    @property
    def authorizations(self):
        return {request.headers.get("authorization") for request in self.requests} - {""}

    @property
    def methods(self):
        return [request.method for request in self.requests if request.path != "/token"]

    def add_image(self, tag="1"):
        """Add an image without layers for this machine, and return its descriptor."""
        config = json.dumps({"architecture": host_platform().architecture, "rootfs": {"diff_ids": []}}).encode()
        self.blobs[digest_of(config)] = config
        return self._add(OCI_MANIFEST, write_manifest(Descriptor.of(OCI_CONFIG, config), []), tag)

    def add_index(self, *entries, tag="1"):
        return self._add(OCI_INDEX, json.dumps({"schemaVersion": 2, "manifests": entries}).encode(), tag)

    def _add(self, media_type, data, tag):
        self.manifests[tag] = self.manifests[digest_of(data)] = (media_type, data)
        return Descriptor.of(media_type, data).to_json()

    async def handle(self, request):
        self.requests.append(request)
        if self.override and (response := await self.override(request)):
            return response
        if request.path == "/token":
            return await self._token(request)
        if self.login and not request.headers.get("authorization").startswith(f"Bearer {self.host} "):
            scope = f"repository:{request.path.split('/')[2]}:{'pull' if request.method in {'GET', 'HEAD'} else 'push'}"
            challenge = f'Bearer realm="{self.url}/token",service="mock",scope="{scope}"'
            return Response(401, [("www-authenticate", challenge)])
        return (self.guarded and await self.guarded(request)) or await self._serve(request)

    async def _token(self, request):
        form = parse_qs((await request.body(4096)).decode())
        if request.headers.get("authorization") != basic(self.login) and form.get("refresh_token") != [self.login]:
            return Response(401, body=b'{"details": "incorrect username or password"}')
        self.scopes.append(scope := " ".join((form or request.query())["scope"]))
        return Response(body=json.dumps({"token": f"{self.host} {scope}", "expires_in": self.lifetime}).encode())

    async def _serve(self, request):
        *_, kind, name = request.path.split("/")
        if kind == "uploads":
            body = b"".join([piece async for piece in request.body_stream])
            self._uploaded = b"" if request.method == "POST" else self._uploaded + body
            if request.method != "PUT":
                return Response(202, [("location", "session?state=1")])
            if request.query()["digest"] != [digest_of(self._uploaded)]:
                return Response(400)
            self.blobs[digest_of(self._uploaded)] = self._uploaded
            return Response(201)
        if kind == "manifests" and name in self.manifests:
            return Response(200, [("content-type", self.manifests[name][0])], self.manifests[name][1])
        return Response(body=self.blobs[name]) if name in self.blobs else Response(404)


@contextlib.asynccontextmanager
async def mock_registry(login="", tls=None):
    registry = MockRegistry(login)
    server = HttpServer(registry.handle, [TCPListener("127.0.0.1", 0, tls)], guard=None)  # it also plays a proxy
    async with StandaloneHost("registry") as host:
        await server.start(host)
        registry.host = f"127.0.0.1:{server.addresses[0][1]}"
        registry.url = f"{'https' if tls else 'http'}://{registry.host}"
        try:
            yield registry
        finally:
            await server.stop()


@contextlib.asynccontextmanager
async def relay(target, *, is_proxy=False):
    """Pass connections on to ``target``, as a proxy after CONNECT. Yields the relay's address and what clients sent."""
    sent, tasks = bytearray(), asyncio.TaskGroup()

    async def copy(reader, writer, noted):
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            while piece := await reader.read(1 << 16):
                noted.extend(piece)
                writer.write(piece)

    async def serve(reader, writer):
        if is_proxy:
            sent.extend(await reader.readuntil(b"\r\n\r\n"))
            writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        answers, requests = await asyncio.open_connection(*target.split(":"))
        await asyncio.gather(copy(reader, requests, sent), copy(answers, writer, bytearray()))

    async with tasks, await asyncio.start_server(lambda *s: tasks.create_task(serve(*s)), "127.0.0.1", 0) as server:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}", sent
