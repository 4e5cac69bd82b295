"""Serves an object's methods as a gRPC service: decodes requests, encodes responses, and turns errors into statuses.

A unary method is ``async def Get(request, call)``. A streaming one is an async generator; if the client streams too,
its ``request`` is an async iterator. A method is cancelled when its client goes away.
"""

import logging
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import aclosing, contextmanager
from dataclasses import dataclass
from typing import Any

from sextant._shared.cri.api import code_name
from sextant._shared.wire.grpc import GrpcError, Services, Status
from sextant._shared.wire.grpc.calls import AsyncCall, ServerCall
from sextant._shared.wire.proto.codec import ProtoError
from sextant._shared.wire.proto.schema import Signature
from sextant._systems.containers.runtime.containerd.protocol import SCHEMA, Call
from sextant._systems.containers.runtime.errors import CRIError

logger = logging.getLogger("sextant.runtime.containerd")

_BIDIRECTIONAL = ("Content/Write", "Streaming/Stream")
_SUFFIXES = {
    "NotFound": ": not found",
    "AlreadyExists": ": already exists",
    "InvalidArgument": ": invalid argument",
    "FailedPrecondition": ": failed precondition",
    "Unavailable": ": unavailable",
    "Unimplemented": ": not implemented",
}


def register(grpc: Services, name: str, service: object) -> None:
    """Serve ``service`` as containerd's service ``name``, such as "Images". Methods that it lacks are Unimplemented."""
    full_name = f"containerd.services.{name.lower()}.v1.{name}"
    for rpc, signature in SCHEMA.methods(full_name).items():
        if not hasattr(service, rpc):
            continue
        method = _Method(f"/{full_name}/{rpc}", signature, getattr(service, rpc))
        if method.path.endswith(_BIDIRECTIONAL):
            grpc.stream_stream(method.path, method.bidirectional)
        elif signature.is_stream:
            grpc.unary_stream(method.path, method.streaming)
        else:
            grpc.unary(method.path, method.unary)


@dataclass(frozen=True, slots=True)
class _Method:
    path: str
    signature: Signature
    handler: Callable[[Any, Call], Any]

    async def unary(self, data: bytes, call: ServerCall) -> bytes:
        with self._statuses():
            reply = await self.handler(SCHEMA.decode(self.signature.request, data), _metadata(call))
        return SCHEMA.encode(self.signature.reply, reply)

    def streaming(self, data: bytes, call: AsyncCall) -> AsyncIterator[bytes]:
        with self._statuses():
            return self._replies(SCHEMA.decode(self.signature.request, data), call)

    def bidirectional(self, call: AsyncCall) -> AsyncIterator[bytes]:
        return self._replies((SCHEMA.decode(self.signature.request, data) async for data in call), call)

    async def _replies(self, request: object, call: AsyncCall) -> AsyncIterator[bytes]:
        with self._statuses():
            async with aclosing(self.handler(request, _metadata(call))) as replies:
                async for reply in replies:
                    yield SCHEMA.encode(self.signature.reply, reply)

    @contextmanager
    def _statuses(self) -> Iterator[None]:
        try:
            yield
        except CRIError as problem:
            suffix = _SUFFIXES.get(problem.code, "")
            raise GrpcError(Status[code_name(problem.code)], str(problem).removesuffix(suffix) + suffix) from problem
        except ProtoError as problem:
            raise GrpcError(Status.INVALID_ARGUMENT, str(problem)) from problem
        except OSError as problem:
            logger.exception("%s failed", self.path)
            raise GrpcError(Status.UNKNOWN, str(problem)) from problem


def _metadata(call: ServerCall) -> Call:
    first = dict(reversed(call.metadata))
    return Call(str(first.get("containerd-namespace", "")), str(first.get("containerd-lease", "")))
