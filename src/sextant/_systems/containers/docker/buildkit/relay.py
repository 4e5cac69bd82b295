"""The gRPC server through which all clients reach BuildKit. Only the cluster's owner can open its socket."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import aclosing, asynccontextmanager, contextmanager
from dataclasses import replace
from functools import partial

from google.protobuf.message import DecodeError

from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.wire.grpc import (
    GRPC_LIMITS,
    AsyncCall,
    ClientCall,
    GrpcChannel,
    GrpcError,
    GrpcServer,
    Metadata,
    Services,
)
from sextant._shared.wire.grpc import Status as Code
from sextant._shared.wire.grpc.framing import Pairs
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.http.server import UnixListener
from sextant._shared.wire.limits import SESSION_PATIENCE_SECONDS
from sextant._systems.containers.docker.buildkit import cni, exports, network_options, policy
from sextant._systems.containers.docker.buildkit.protocol import CONTROL, MESSAGE_BYTES, MESSAGES, Message, encode
from sextant._systems.containers.docker.buildkit.runtime import Runtime
from sextant._systems.containers.docker.buildkit.service import BuildKit
from sextant._systems.containers.docker.buildkit.shared_keys import SharedKeys
from sextant._systems.containers.docker.errors import DockerError
from sextant._systems.containers.docker.images.catalog import Catalog

_LIMITS = replace(
    GRPC_LIMITS,
    h2=replace(GRPC_LIMITS.h2, keepalive_seconds=None),  # a client may be suspended
    stall_seconds=SESSION_PATIENCE_SECONDS,
    drain_seconds=1.0,
    resolution_seconds=5.0,
)
_REMEMBERED_BUILDS = 256


class Relay:
    """Passes calls on to ``buildkitd``, which the first of them starts."""

    def __init__(self, buildkit: BuildKit, catalog: Catalog) -> None:
        self.buildkit = buildkit
        self.socket = buildkit.paths.relay_socket
        self._catalog = catalog
        self._exports: dict[str, list[exports.Export]] = {}
        """The images of the latest builds, by the builds' IDs. Clients read a build's progress also after its end."""
        self._shared_keys = SharedKeys(buildkit.daemon.clock)
        services = Services(message_bytes=MESSAGE_BYTES)
        services.stream_unary(f"{CONTROL}/Solve", self._serve_solve)
        services.unary_stream(f"{CONTROL}/Status", self._serve_status)
        services.unknown_methods(self._forward)
        listener = UnixListener(str(self.socket), 0o600)
        handler = partial(cni.answer, buildkit.daemon, buildkit.network)
        self._server = GrpcServer(services, [listener], _LIMITS, buildkit.daemon.clock, handler, guard=None)

    async def start(self) -> None:
        await self._server.start(self.buildkit.daemon.context.host)

    async def stop(self) -> None:
        await self._server.stop()

    async def solve(self, request: Message, metadata: Pairs = ()) -> Message:
        """Run a ``SolveRequest`` under the cluster's image policies, and add its images to the node."""
        daemon = self.buildkit.daemon
        self._shared_keys.take_from(request)
        network = self.buildkit.network
        servers = network_options.take_loopback_servers(request)
        ticket = network_options.ticket_of(request)
        staged = self._exports[request.ref] = exports.stage_exports(request)
        if len(self._exports) > _REMEMBERED_BUILDS:
            del self._exports[next(iter(self._exports))]
        async with self.buildkit.connection() as channel, aclosing(Runtime(daemon)) as runtime:
            try:
                async with policy.guarding(daemon, channel, request), network.loopback.forwarding(servers, ticket):
                    reply = await channel.unary(f"{CONTROL}/Solve", encode(request), metadata=metadata)
                response = MESSAGES["SolveResponse"].FromString(reply)
                await exports.complete(self._catalog, runtime, staged, response)
            finally:
                for export in staged:
                    await runtime.delete_image(export.staged_name)
        return response

    async def progress(self, ref: str, metadata: Pairs = ()) -> AsyncGenerator[bytes]:
        """Yield the encoded ``StatusResponse`` messages of a build."""
        request = encode(MESSAGES["StatusRequest"](ref=ref))
        async with (
            self.buildkit.connection() as channel,
            channel.stream(f"{CONTROL}/Status", metadata=metadata) as call,
        ):
            await call.send(request, end=True)
            async for status in call:
                yield exports.with_final_names(status, self._exports.get(ref, []))

    async def _serve_solve(self, call: AsyncCall) -> bytes:
        with _as_grpc_errors():
            request = MESSAGES["SolveRequest"].FromString(await call.receive() or b"")
            return encode(await self.solve(request, _passed(call.metadata)))

    async def _serve_status(self, request: bytes, call: AsyncCall) -> AsyncIterator[bytes]:
        with _as_grpc_errors():
            ref = MESSAGES["StatusRequest"].FromString(request).ref
            async with aclosing(self.progress(ref, _passed(call.metadata))) as statuses:
                async for status in statuses:
                    yield status

    async def _forward(self, call: AsyncCall) -> AsyncIterator[bytes]:
        with _as_grpc_errors():
            metadata = _passed(call.metadata)
            if call.method == f"{CONTROL}/Session":
                metadata = await self._shared_keys.add_to(metadata)
            async with self.buildkit.connection() as channel, _forwarding(call, channel, metadata) as onward:
                call.set_initial_metadata(_passed(await onward.head()))
                async for message in onward:
                    yield message
                call.set_trailing_metadata(_passed(onward.trailing_metadata))


@asynccontextmanager
async def _forwarding(call: AsyncCall, channel: GrpcChannel, metadata: Metadata) -> AsyncIterator[ClientCall]:
    """Yield a call of the same method on ``channel``, which gets the client's messages."""
    async with channel.stream(call.method, metadata=metadata) as onward:
        sending = asyncio.create_task(onward.send_all(call), name=f"forward {call.method}")
        try:
            yield onward
        finally:
            sending.cancel()


@contextmanager
def _as_grpc_errors() -> Iterator[None]:
    try:
        yield
    except GrpcError as error:
        raise GrpcError(error.code, error.message, details=error.details, metadata=_passed(error.metadata)) from error
    except DecodeError as error:
        raise GrpcError(Code.INVALID_ARGUMENT, str(error)) from error
    except (SextantError, TransportError, OSError) as error:  # clients would retry UNAVAILABLE, and hide the reason
        raise GrpcError(Code.UNKNOWN, str(error) if isinstance(error, DockerError) else one_sentence(error)) from error


def _passed(metadata: Metadata) -> Metadata:
    """Return the application's metadata, without the fields that gRPC writes itself."""
    return [(name, value) for name, value in metadata if not name.startswith("grpc-")]
