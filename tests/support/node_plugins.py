"""A device plug-in or CSI driver with given answers, on a real socket."""

import asyncio
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.grpc import GRPC_LIMITS, Services
from sextant._shared.wire.grpc.stubs import serve_stream, serve_unary
from sextant._shared.wire.http.server import HttpServer, UnixListener
from sextant._systems.kubernetes.node.plugins import protocols


@asynccontextmanager
async def plugin(socket: Path, answers: dict):
    """Serves every method of every plug-in protocol from ``answers``; yields the calls."""
    calls, services, ending = [], Services(), asyncio.Event()

    async def answer(method, request):
        calls.append((method, request))
        found = answers.get(method, {})
        if isinstance(found, Exception):
            raise found
        reply = found(request) if callable(found) else found
        return await reply if asyncio.iscoroutine(reply) else reply

    async def stream(method, request):
        yield await answer(method, request)
        await ending.wait()

    for service in (protocols.REGISTRATION, protocols.DEVICE_PLUGIN, protocols.CSI_NODE):
        schema = protocols.CSI if service == protocols.CSI_NODE else protocols.KUBELET
        for name, signature in schema.methods(service).items():
            serve, method = (serve_stream, stream) if signature.is_stream else (serve_unary, answer)
            serve(services, schema, service, name, partial(method, name))
    socket.parent.mkdir(parents=True, exist_ok=True)
    async with running({"plugin": HttpServer(None, [UnixListener(str(socket))], GRPC_LIMITS, streams=services)}):
        try:
            yield calls
        finally:
            ending.set()
