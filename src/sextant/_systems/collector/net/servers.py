"""HTTP and gRPC servers for components, with authentication, bounded decompression and sockets that survive reloads."""

import asyncio
import re
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.component import Host
from sextant._shared.wire.budget import UploadBudget
from sextant._shared.wire.grpc.framing import GrpcError, Status
from sextant._shared.wire.grpc.server import GrpcServer, ServerCall, Services
from sextant._shared.wire.http.dispatch import plain
from sextant._shared.wire.http.host_guard import HostGuard
from sextant._shared.wire.http.messages import BodyTooLargeError, Headers, Reply, Request, Response
from sextant._shared.wire.http.server import HttpServer, TCPListener, UnixListener
from sextant._shared.wire.tolerance import clean_path_redirect
from sextant._systems.collector.component import Settings
from sextant._systems.collector.interfaces import ServerAuthenticator, UnauthenticatedError
from sextant._systems.collector.net.compression import ENCODINGS, decompress
from sextant._systems.collector.net.config import CORSConfig, GRPCServerConfig, HTTPServerConfig, ServerConfig
from sextant._systems.collector.net.listeners import ReloadableListener, host_and_port, is_everywhere
from sextant._systems.collector.pdata.payload import Client

MAX_BODY_BYTES: Final = 20 << 20
MAX_UNFINISHED_BYTES: Final = 128 << 20
_PIECE_BYTES: Final = 64
"""The memory overhead counted for each chunk of a body."""
_MIB: Final = 1 << 20
_LARGE_BYTES: Final = 4 * _MIB
_LARGE_REQUESTS: Final = MAX_UNFINISHED_BYTES // MAX_BODY_BYTES
_EVICTED: Final = "too many requests are unfinished, and this was the oldest"


@dataclass(frozen=True, slots=True)
class IncomingRequest:
    """An authenticated request, with its body read and decompressed."""

    request: Request
    body: bytes
    client: Client


type Handler = Callable[[IncomingRequest], Awaitable[Response]]
type Refuse = Callable[[Request, int, str], Response]


def refuse_plainly(_: Request, status: int, text: str) -> Response:
    """Build an error response with the reason as plain text."""
    return plain(status, text)


class _Endpoint:
    """The lifecycle shared by the HTTP and gRPC servers."""

    def __init__(self, config: ServerConfig, settings: Settings, authenticator: str) -> None:
        if config.middlewares:
            raise ValueError("'middlewares' are not supported: this collector has no middleware extensions")
        if config.tls is not None and config.transport == "unix":
            raise ValueError("'tls' is not supported with 'transport: unix': remove it, or listen on TCP")
        if getattr(config, "auth", None) is not None and not authenticator:
            raise ValueError("'auth' names no authenticator: set one, or remove 'auth' to admit everybody")
        self._endpoint = config
        self._settings = settings
        self._authenticator = authenticator
        self._authentication: ServerAuthenticator | None = None
        owner = f"{settings.id} {type(self).__name__}"
        self._listener = (
            None if config.transport == "unix" else ReloadableListener(settings.kept, config.endpoint, owner)
        )
        self._server: HttpServer | None = None
        self._budget = UploadBudget(MAX_UNFINISHED_BYTES)

    @property
    def address(self) -> tuple[str, int] | str:
        """The address that the server listens on. It is available after ``start``."""
        assert self._server is not None
        return self._server.addresses[0]

    async def _open(self) -> TCPListener | UnixListener:
        if self._authenticator:
            extensions = self._settings.extensions
            self._authentication = extensions.get(self._authenticator, ServerAuthenticator)  # type: ignore[type-abstract]
        if self._listener is None:
            return UnixListener(self._endpoint.endpoint)
        if is_everywhere(host_and_port(self._endpoint.endpoint)[0]):
            text = "%s listens on every network interface: others may send to it"
            self._settings.logger.warning(text, self._endpoint.endpoint)
        tls = self._endpoint.tls
        return await self._listener.open(None if tls is None else tls.made(), free_bind=self._endpoint.free_bind)

    async def _begin(self, server: HttpServer, host: Host) -> None:
        try:
            await server.start(host)
        except BaseException:
            self._close()
            raise
        self._server = server

    async def stop(self) -> None:
        """Shut down gracefully. Safe to call twice, or before the start."""
        if self._server is not None:
            await self._server.stop()
        self._close()

    def _close(self) -> None:
        if self._listener is not None:
            self._listener.close()

    async def _client(self, headers: Headers, address: str) -> Client:
        """Authenticate the client and return its details.

        Raises:
            UnauthenticatedError: authentication failed.

        """
        auth: Mapping[str, Any] = {}
        if self._authentication is not None:
            auth = await self._authentication.authenticate(headers)
        metadata: dict[str, tuple[str, ...]] = {}
        if self._endpoint.include_metadata:
            for name, value in headers:
                metadata[name] = (*metadata.get(name, ()), value)
        return Client(address, metadata, auth)


class HTTPEndpoint(_Endpoint):
    """An HTTP server that passes accepted requests to ``handler``. ``refuse`` builds the error responses."""

    def __init__(
        self, config: HTTPServerConfig, settings: Settings, handler: Handler, refuse: Refuse = refuse_plainly
    ) -> None:
        super().__init__(config, settings, config.auth.authenticator if config.auth else "")
        self._config = config
        self._handler = handler
        self._refuse = refuse
        self._large_requests = asyncio.Semaphore(_LARGE_REQUESTS)
        self._limit = config.max_request_body_size or MAX_BODY_BYTES
        self._encodings = frozenset(config.compression_algorithms or ENCODINGS)
        self._cors = None if config.cors is None or not config.cors.allowed_origins else CrossOrigin(config.cors)
        self._headers = [(name.lower(), str(value)) for name, value in config.response_headers.items()]
        if config.keepalive is None or not config.keep_alives_enabled:
            self._headers.append(("connection", "close"))

    async def start(self, host: Host) -> None:
        guard = HostGuard(self._cors.allows if self._cors else None)
        server = HttpServer(self._handle, [await self._open()], self._config.limits(), host.clock, guard=guard)
        await self._begin(server, host)

    async def _handle(self, request: Request) -> Reply:
        allowed = [] if self._cors is None else self._cors.headers(request)
        if self._cors is not None and self._cors.is_preflight(request):
            return Response(204, allowed)
        response = await self._serve(request)
        if response.status == 404:
            response = clean_path_redirect(request) or response
        response.headers += [*self._headers, *allowed]
        return response

    async def _serve(self, request: Request) -> Response:
        headers = request.headers
        if self._config.auth is not None and self._config.auth.request_params:
            headers = _with_parameters(request, self._config.auth.request_params)
        try:
            client = await self._client(headers, request.peer.address)
        except UnauthenticatedError as error:
            return self._refuse(request, 401, str(error))
        encoding = request.headers.get("content-encoding").strip().lower()
        encoding = "" if encoding == "identity" else encoding
        if encoding and encoding not in self._encodings:
            return self._refuse(request, 400, f"unsupported Content-Encoding: {encoding}")
        try:
            body = await self._body_in_time(request)
            if body is None:
                return self._refuse(request, 503, _EVICTED)
            small = self._decompressed_if_small(encoding, body)
        except TimeoutError:
            return self._refuse(request, 400, "the request body did not arrive within read_timeout")
        except (BodyTooLargeError, ValueError) as error:
            text = "http: request body too large" if isinstance(error, BodyTooLargeError) else str(error)
            return self._refuse(request, 400, text)
        if small is not None:
            return await self._handler(IncomingRequest(request, small, client))
        waiting = [body]
        del body  # it would outlive an eviction
        return await self._serve_large(request, encoding, waiting, client)

    def _decompressed_if_small(self, encoding: str, body: bytes) -> bytes | None:
        if len(body) > _LARGE_BYTES:
            return None
        try:
            return decompress(encoding, body, min(self._limit, _LARGE_BYTES)) if encoding else body
        except ValueError:  # not every codec can tell a large body from a corrupt one
            return None

    async def _serve_large(self, request: Request, encoding: str, waiting: list[bytes], client: Client) -> Response:
        """Serve a request whose body is the one item of ``waiting``, and decompress that in a thread.

        The loop goes on reading uploads meanwhile. To bound their memory, few are served at a time, and the others
        count as unfinished.
        """
        upload = object()
        self._budget.hold(upload, len(waiting[0]), waiting.clear)
        try:
            await self._large_requests.acquire()
        finally:
            self._budget.release(upload)
        try:
            if not waiting:
                return self._refuse(request, 503, _EVICTED)
            body = waiting.pop()
            try:
                if encoding:
                    body = await asyncio.to_thread(decompress, encoding, body, self._limit)
            except ValueError as error:
                return self._refuse(request, 400, str(error))
            return await self._handler(IncomingRequest(request, body, client))
        finally:
            self._large_requests.release()

    async def _body_in_time(self, request: Request) -> bytes | None:
        if self._config.read_timeout <= 0:
            return await self._body(request)
        async with timeout(self._settings.clock, self._config.read_timeout):
            return await self._body(request)

    async def _body(self, request: Request) -> bytes | None:
        """Read the whole body. Return None if the upload was evicted to make room for newer ones.

        Raises:
            BodyTooLargeError: it is beyond the limit.

        """
        pieces: list[bytes] = []
        size, upload = 0, object()
        try:
            async for piece in request.body_stream:
                if size and not pieces:
                    break
                size += len(piece)
                if size > self._limit:
                    raise BodyTooLargeError(self._limit)
                pieces.append(piece)
                del piece  # it would outlive an eviction
                self._budget.hold(upload, size + _PIECE_BYTES * len(pieces), pieces.clear)
        finally:
            self._budget.release(upload)
        return None if size and not pieces else b"".join(pieces)


class GRPCEndpoint(_Endpoint):
    """A gRPC server of the methods that ``register`` adds."""

    def __init__(self, config: GRPCServerConfig, settings: Settings, register: Callable[[Services], None]) -> None:
        super().__init__(config, settings, config.auth.authenticator if config.auth else "")
        self._services = Services(message_bytes=(config.max_recv_msg_size_mib or 4) * _MIB)
        self._limits = config.limits()
        self._is_anonymous = not config.auth and not config.include_metadata
        register(self._services)
        for path in self._services.methods:
            self._services.method(path).budget = self._budget

    async def start(self, host: Host) -> None:
        await self._begin(GrpcServer(self._services, [await self._open()], self._limits, host.clock), host)

    @property
    def is_anonymous(self) -> bool:
        """Whether the server needs only a caller's address, as it neither authenticates nor keeps metadata."""
        return self._is_anonymous

    async def client(self, call: ServerCall) -> Client:
        """Authenticate the caller and return its details.

        Raises:
            GrpcError: authentication failed.

        """
        headers = Headers((name, value) for name, value in call.metadata if isinstance(value, str))
        if "host" not in headers:
            headers.add("host", call.head.authority.decode("latin-1"))
        try:
            return await self._client(headers, call.peer.address)
        except UnauthenticatedError as error:
            raise GrpcError(Status.UNAUTHENTICATED, str(error)) from error


class CrossOrigin:
    """CORS handling. ``*`` in an allowed origin is a wildcard."""

    def __init__(self, config: CORSConfig) -> None:
        self._origins = [
            re.compile(re.escape(origin.lower()).replace(r"\*", ".*")) for origin in config.allowed_origins
        ]
        always = ("accept", "content-type", "content-language", "x-requested-with", "origin")
        self._allowed = ", ".join(dict.fromkeys([*always, *(name.lower() for name in config.allowed_headers)]))
        self._is_open = "*" in config.allowed_origins
        self._allows_all = "*" in config.allowed_headers
        self._exposed = ", ".join(config.exposed_headers)
        self._max_age = config.max_age

    def allows(self, origin: str) -> bool:
        return any(pattern.fullmatch(origin.lower()) for pattern in self._origins)

    def is_preflight(self, request: Request) -> bool:
        return request.method == "OPTIONS" and "access-control-request-method" in request.headers

    def headers(self, request: Request) -> list[tuple[str, str]]:
        """Return the CORS response headers, which grant nothing to origins that are not allowed."""
        origin = request.headers.get("origin")
        found = [("vary", "Origin")]
        if not origin or not self.allows(origin):
            return found
        found += [
            ("access-control-allow-origin", "*" if self._is_open else origin),
            ("access-control-allow-credentials", "true"),
        ]
        if self.is_preflight(request):
            wanted = request.headers.get("access-control-request-headers")
            found.append(("access-control-allow-methods", "POST"))
            found.append(("access-control-allow-headers", wanted if self._allows_all else self._allowed))
            if self._max_age:
                found.append(("access-control-max-age", str(self._max_age)))
        elif self._exposed:
            found.append(("access-control-expose-headers", self._exposed))
        return found


def _with_parameters(request: Request, names: list[str]) -> Headers:
    """Return the request's headers, with the query parameters in ``names`` overriding headers of the same name."""
    headers = request.headers.copy()
    query = request.query()
    for name in names:
        if name in query:
            headers.set(name, query[name][0])
    return headers
