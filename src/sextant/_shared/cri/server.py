"""Serves the CRI on a unix socket, as gRPC and as JSON over HTTP/1.1.

The JSON form is ``POST /runtime.v1.<Service>/<Method>``; its errors are ``{"code": <gRPC code name>, "message": …}``.
Methods that go beyond the CRI are available only in the JSON form.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Protocol

import orjson

from sextant._shared.cri.api import IMAGES, MESSAGE_BYTES, RUNTIME, SCHEMA
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.grpc import GRPC_LIMITS, GrpcError, Health, Services, Status
from sextant._shared.wire.grpc.stubs import serve_stream, serve_unary
from sextant._shared.wire.http.messages import (
    BodyStream,
    BodyTooLargeError,
    Reply,
    Request,
    Response,
    StreamingResponse,
)
from sextant._shared.wire.http.server import HttpServer, UnixListener
from sextant._shared.wire.http.stream_handlers import StreamHandler

_EVENTS = "GetContainerEvents"
_MAX_WAITING_EVENTS = 10_000
_PAGE_ITEMS = 200
_JSON = [("content-type", "application/json")]
# A streamed list is the plain one in pages: its method, the field there, and the field here.
_PAGED = {
    "StreamPodSandboxes": ("ListPodSandbox", "items", "podSandboxes"),
    "StreamContainers": ("ListContainers", "containers", "containers"),
    "StreamContainerStats": ("ListContainerStats", "stats", "containerStats"),
    "StreamPodSandboxStats": ("ListPodSandboxStats", "stats", "podSandboxStats"),
    "StreamPodSandboxMetrics": ("ListPodSandboxMetrics", "podMetrics", "podSandboxMetrics"),
    "StreamImages": ("ListImages", "images", "images"),
}
_HTTP_STATUS = {
    Status.INVALID_ARGUMENT: 400,
    Status.PERMISSION_DENIED: 403,
    Status.NOT_FOUND: 404,
    Status.ALREADY_EXISTS: 409,
    Status.FAILED_PRECONDITION: 409,
    Status.UNIMPLEMENTED: 501,
    Status.UNAVAILABLE: 503,
    Status.DEADLINE_EXCEEDED: 504,
}


class Backend(Protocol):
    """A runtime's CRI implementation, independent of the wire protocol."""

    async def call(self, service: str, method: str, request: JSONObject) -> JSONObject:
        """Handle one unary CRI call and return its response, or raise ``GrpcError``."""
        ...

    def subscribe(self, write: Callable[[JSONObject], None]) -> Callable[[], None]:
        """Call ``write`` with every future container event. Returns a function that unsubscribes."""
        ...


def cri_server(
    backend: Backend,
    socket: Path,
    *,
    route: Callable[[StreamHandler], StreamHandler] | None = None,
    handle: Callable[[Request], Awaitable[Reply]] | None = None,
) -> HttpServer:
    """Build the server that exposes ``backend`` as a CRI endpoint on a unix socket.

    ``route`` wraps the CRI's gRPC handler, to serve other services on the same socket. ``handle`` answers the
    requests that are not gRPC, in place of ``handle_json``.
    """
    services = Services(message_bytes=MESSAGE_BYTES)
    Health().register(services)
    serve_stream(services, SCHEMA, RUNTIME, _EVENTS, partial(_events, backend))
    for service in (RUNTIME, IMAGES):
        for name, signature in SCHEMA.methods(service).items():
            if name in _PAGED:
                serve_stream(services, SCHEMA, service, name, partial(_pages, backend, service, name))
            elif not signature.is_stream:
                serve_unary(services, SCHEMA, service, name, partial(backend.call, service, name))
    limits = replace(GRPC_LIMITS, drain_seconds=2.0)
    streams = route(services) if route else services
    return HttpServer(handle or partial(handle_json, backend), [UnixListener(str(socket))], limits, streams=streams)


async def _pages(backend: Backend, service: str, name: str, request: JSONObject) -> AsyncGenerator[JSONObject]:
    method, listed, streamed = _PAGED[name]
    items = (await backend.call(service, method, request))[listed]
    for start in range(0, len(items), _PAGE_ITEMS):
        yield {streamed: items[start : start + _PAGE_ITEMS]}


async def _events(backend: Backend, _: JSONObject) -> AsyncGenerator[JSONObject]:
    """Stream container events. A slow client is disconnected rather than missing events."""
    waiting: asyncio.Queue[JSONObject] = asyncio.Queue(_MAX_WAITING_EVENTS)
    unsubscribe = backend.subscribe(lambda event: None if waiting.full() else waiting.put_nowait(event))
    try:
        while not waiting.full():
            yield await waiting.get()
    finally:
        unsubscribe()
    raise GrpcError(Status.RESOURCE_EXHAUSTED, f"more than {_MAX_WAITING_EVENTS} container events were not read")


async def handle_json(backend: Backend, request: Request) -> Reply:
    service, _, method = request.path.strip("/").partition("/")

    def follow(stream: BodyStream) -> None:
        stream.on_closed(backend.subscribe(lambda event: stream.write(orjson.dumps(event) + b"\n")))

    try:
        message = await _message(request)
        if (service, method) == (RUNTIME, _EVENTS):
            return StreamingResponse(follow, headers=_JSON)
        return Response(200, _JSON, orjson.dumps(await backend.call(service, method, message)))
    except GrpcError as error:
        code = Status(error.code)
        body = {"code": code.name.title().replace("_", ""), "message": error.message}
        return Response(_HTTP_STATUS.get(code, 500), _JSON, orjson.dumps(body))


async def _message(request: Request) -> JSONObject:
    if request.method != "POST":
        raise GrpcError(Status.UNIMPLEMENTED, f"{request.method} is not supported, use POST")
    try:
        message = orjson.loads(await request.body(MESSAGE_BYTES) or b"{}")
    except BodyTooLargeError as problem:
        raise GrpcError(Status.INVALID_ARGUMENT, str(problem)) from problem
    except orjson.JSONDecodeError as problem:
        raise GrpcError(Status.INVALID_ARGUMENT, f"the request is not JSON: {problem}") from problem
    if not isinstance(message, dict):
        raise GrpcError(Status.INVALID_ARGUMENT, "the request must be a JSON object")
    return message
