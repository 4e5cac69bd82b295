"""The streaming server: exec, attach and port-forward, on loopback, behind one-time tokens."""

import asyncio
import contextlib
import os
import secrets
import socket
import struct
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any

import orjson

from sextant._shared.cri import spdy_transports
from sextant._shared.cri.channels import V1, V1_BASE64, V4, V4_BASE64, V5, Subprotocol
from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.linux.netns import PORT_FORWARD_TTL, open_socket
from sextant._shared.wire.http.messages import (
    Reply,
    Request,
    Response,
    UpgradeResponse,
    WebSocket,
    WebSocketResponse,
)
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.limits import SESSION_PATIENCE_SECONDS
from sextant._systems.containers.runtime.errors import CRIError, UnavailableError
from sextant._systems.containers.runtime.pods.containers import ContainerService
from sextant._systems.containers.runtime.pods.execs import Exec, ExecOverrides, ExecService
from sextant._systems.containers.runtime.pods.state import Sandbox, State
from sextant._systems.containers.runtime.streaming.portforward import SpdyForwarder
from sextant._systems.containers.runtime.streaming.spdycommand import SpdyCommand
from sextant._systems.containers.runtime.system.descriptors import Descriptor

STDIN, STDOUT, STDERR, ERROR, RESIZE, CLOSE = 0, 1, 2, 3, 4, 255
# By whether it is a port-forward and whether it is a WebSocket; the first is for clients that name none.
_PROTOCOLS = {
    (False, False): (spdy_transports.COMMAND_PROTOCOL,),
    (False, True): (V4, V5, V4_BASE64, V1, V1_BASE64),
    (True, False): (spdy_transports.FORWARD_PROTOCOL,),
    (True, True): (V4, V5, V4_BASE64, spdy_transports.TUNNEL_PROTOCOL),
}
_TOKEN_SECONDS = 60.0
_MAX_TOKENS = 1000
_DRAIN_SECONDS = 2.0

type Message = dict[str, Any]


class StreamingServer:
    """The CRI streaming server. ``url`` returns a single-use URL that expires after a minute."""

    def __init__(
        self, host: str, state: State, containers: ContainerService, execs: ExecService, clock: Clock, port: int = 0
    ) -> None:
        self._state = state
        self._containers = containers
        self._execs = execs
        self._clock = clock
        self._tokens: dict[str, tuple[float, str, Message]] = {}
        self._host: Host | None = None
        # No Host guard: each URL is a one-time secret, and a kubelet passes its clients' Host and Origin on.
        self._server = HttpServer(self.handle, [TCPListener(host, port, None)], clock=clock, guard=None)

    async def start(self, host: Host) -> None:
        self._host = host
        await self._server.start(host)

    async def stop(self) -> None:
        await self._server.stop()

    def url(self, kind: str, request: Message) -> str:
        now = self._clock.monotonic()
        self._tokens = {key: value for key, value in self._tokens.items() if value[0] > now}
        if len(self._tokens) >= _MAX_TOKENS:
            raise UnavailableError("maximum number of in-flight requests exceeded")
        token = secrets.token_urlsafe(24)
        self._tokens[token] = (now + _TOKEN_SECONDS, kind, request)
        address = self._server.addresses[0]
        return f"http://{address[0]}:{address[1]}/{kind}/{token}"

    async def handle(self, request: Request) -> Reply:
        kind, _, token = request.path.strip("/").partition("/")
        deadline, wanted, message = self._tokens.get(token, (0.0, "", {}))
        if wanted != kind or deadline < self._clock.monotonic():
            return Response(404, body=b"no such stream, or its token has expired\n")
        if not request.is_websocket and not spdy_transports.is_spdy(request):
            return Response(400, body=b"an upgrade to WebSocket or SPDY/3.1 is required\n")
        offered = request.websocket_protocols if request.is_websocket else spdy_transports.offered_protocols(request)
        known = _PROTOCOLS[kind == "portforward", request.is_websocket]
        protocol = next((name for name in offered or known if name in known), "")
        if not protocol:
            text = f"unable to negotiate protocol: client supports {offered}, server accepts {list(known)}\n"
            return Response(403, body=text.encode())
        del self._tokens[token]
        if not request.is_websocket:
            return UpgradeResponse(
                lambda stream: self._over_spdy(kind, message, spdy_transports.RawSpdyTransport(stream)),
                spdy_transports.upgrade_headers(protocol),
                patience_seconds=SESSION_PATIENCE_SECONDS,
            )
        if protocol == spdy_transports.TUNNEL_PROTOCOL:
            return WebSocketResponse(
                lambda tunnel: self._over_spdy(kind, message, spdy_transports.WebSocketSpdyTransport(tunnel)),
                protocol,
                patience_seconds=SESSION_PATIENCE_SECONDS,
            )
        ports = [int(p) for key in ("port", "ports") for text in request.query().get(key, []) for p in text.split(",")]
        serve = partial(self._over_channels, kind, {**message, "queryPorts": ports})
        return WebSocketResponse(
            serve, protocol, patience_seconds=SESSION_PATIENCE_SECONDS, answers_close=request.answers_close
        )

    async def _over_spdy(self, kind: str, message: Message, carrier: spdy_transports.SpdyTransport) -> None:
        if kind == "portforward":
            sandbox = self._state.sandbox(str(message["podSandboxId"]))
            await SpdyForwarder(partial(self._connect, sandbox), sandbox.id).run(carrier)
            return
        wanted = {name for name in ("stdin", "stdout", "stderr") if message.get(name)}
        wanted |= {"resize"} if message.get("tty") else set()
        await SpdyCommand(wanted, carrier, self._clock).run(partial(self._over_channels, kind, message))

    async def _over_channels(self, kind: str, message: Message, websocket: WebSocket) -> None:
        if websocket.subprotocol in (V4_BASE64, V1, V1_BASE64):
            websocket = _TranslatedWebSocket(websocket)
        await {"exec": self._exec, "attach": self._attach, "portforward": self._forward}[kind](websocket, message)
        await websocket.close()

    # --- exec -----------------------------------------------------------------------------------------------------

    async def _exec(self, websocket: WebSocket, message: Message) -> None:
        try:
            container = self._state.container(str(message["containerId"]))
            command = [str(word) for word in message.get("cmd") or []]
            overrides = ExecOverrides(message.get("user", ""), message.get("cwd", ""), tuple(message.get("env", ())))
            process = await self._execs.start(
                container, command, tty=bool(message.get("tty")), stdin=bool(message.get("stdin")), overrides=overrides
            )
        except CRIError as problem:
            await _send(websocket, ERROR, _failure_status(str(problem)))
            return
        if message.get("detach"):
            assert self._host is not None, "start comes first"
            self._host.spawn(self._execs.discard_output(process), name=process.id)
            await _send(websocket, ERROR, exit_status(0))
        else:
            await self._serve(websocket, process, message)

    async def _serve(self, websocket: WebSocket, process: Exec, message: Message) -> None:
        try:
            code = await self._converse(websocket, process, message)
        finally:
            process.close()
        if code is not None:
            await _send(websocket, ERROR, exit_status(code))

    async def _converse(self, websocket: WebSocket, process: Exec, message: Message) -> int | None:
        """Relay stdio between a client and an exec process, and return the exit code.

        ``message`` is the CRI ExecRequest, which selects the streams. If the client disconnects first, the process is
        killed and None is returned.
        """
        outputs = [(process.stdout, STDOUT, message.get("stdout", True) or process.tty)]
        if process.stderr:
            outputs.append((process.stderr, STDERR, message.get("stderr", True)))
        async with asyncio.TaskGroup() as group:
            exited = group.create_task(process.wait(), name="exec wait")
            reading = group.create_task(_receive(websocket, _ExecSink(process)), name="exec input")
            copying = [
                group.create_task(_copy(stream, websocket, channel if wanted else None), name="exec output")
                for stream, channel, wanted in outputs
            ]
            done, _ = await asyncio.wait([exited, reading], return_when=asyncio.FIRST_COMPLETED)
            if exited not in done:
                await self._execs.kill(process)
                await exited
                done = set()
            await asyncio.wait(copying, timeout=_DRAIN_SECONDS)
            for stream, _, _ in outputs:
                stream.cut_off()  # a process in the background may hold it open, or the client be slow
            process.close()
            reading.cancel()
        return exited.result() if done else None

    # --- attach ---------------------------------------------------------------------------------------------------

    async def _attach(self, websocket: WebSocket, message: Message) -> None:
        container = self._state.container(str(message["containerId"]))
        if process := self._execs.take_direct_streams(container):
            if not message.get("stdin"):
                process.close_stdin()
            await self._serve(websocket, process, message)
            return
        talk = await self._containers.link(container).open("attach", id=container.id)
        reply = await talk.line()
        if reply is None or "error" in reply:
            talk.close()
            await _send(websocket, ERROR, _failure_status("the container cannot be attached to"))
            return

        async def sink(channel: int, data: bytes) -> None:
            if channel == RESIZE or (channel in (STDIN, CLOSE) and message.get("stdin")):
                with contextlib.suppress(ConnectionError):  # the container has ended: its last output is still to come
                    await talk.send_frame(channel, data)

        async def copy() -> None:
            while (frame := await talk.frame()) is not None:
                stream, data = frame
                if message.get("stdout" if stream == STDOUT else "stderr"):
                    await _send(websocket, stream, data)

        try:
            await _first_of(copy(), _receive(websocket, sink))
        finally:
            talk.close()
        await _send(websocket, ERROR, exit_status(0))

    # --- port-forward ---------------------------------------------------------------------------------------------

    async def _forward(self, websocket: WebSocket, message: Message) -> None:
        """Port-forward over WebSocket.

        Each port has a data and an error channel, each starting with the port as a little-endian uint16.
        """
        sandbox = self._state.sandbox(str(message["podSandboxId"]))
        ports = message["queryPorts"] or [int(port) for port in message.get("port") or []]
        connections: dict[int, socket.socket] = {}
        loop = asyncio.get_running_loop()
        try:
            for number, port in enumerate(ports):
                for channel in (2 * number, 2 * number + 1):
                    await _send(websocket, channel, struct.pack("<H", port))
                try:
                    connections[2 * number] = await self._connect(sandbox, port)
                except OSError as problem:
                    reason = os.strerror(problem.errno).lower() if problem.errno else problem  # as Go words it
                    text = f"failed to connect to localhost:{port} inside namespace {sandbox.id!r}: {reason}"
                    await _send(websocket, 2 * number + 1, text.encode())

            async def sink(channel: int, data: bytes) -> None:
                if channel in connections:
                    with contextlib.suppress(BrokenPipeError, ConnectionResetError):
                        await loop.sock_sendall(connections[channel], data)

            copies = [_copy_socket(connection, websocket, channel) for channel, connection in connections.items()]
            await _first_of(_all(copies), _receive(websocket, sink))
        finally:
            for connection in connections.values():
                connection.close()

    async def _connect(self, sandbox: Sandbox, port: int) -> socket.socket:
        pin = sandbox.namespaces.get("net")
        connection = (
            await asyncio.to_thread(
                open_socket, self._state.directory(sandbox) / "ns" / "net", socket.AF_INET, socket.SOCK_STREAM
            )
            if pin
            else socket.socket(socket.AF_INET, socket.SOCK_STREAM)
        )
        connection.setblocking(False)
        try:
            connection.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, PORT_FORWARD_TTL)
            await asyncio.get_running_loop().sock_connect(connection, ("127.0.0.1", port))
        except BaseException:
            connection.close()
            raise
        return connection


class _TranslatedWebSocket:
    """Presents a client of an older or a base64 subprotocol as one of v4."""

    subprotocol = V4

    def __init__(self, websocket: WebSocket) -> None:
        self._websocket = websocket
        self._encoding = Subprotocol(websocket.subprotocol)

    async def receive(self) -> bytes | None:
        message = await self._websocket.receive()
        return None if message is None else self._encoding.to_runtime(message)

    async def send(self, message: bytes | str) -> None:
        if translated := self._encoding.to_client(message):
            await self._websocket.send(translated)

    async def close(self, code: int = 1000, reason: str = "") -> None:
        await self._websocket.close(code, reason)


class _ExecSink:
    """Receives a streaming client's input messages and passes them to the exec process."""

    def __init__(self, process: Exec) -> None:
        self._process = process

    async def __call__(self, channel: int, data: bytes) -> None:
        process = self._process
        if channel == STDIN and process.stdin:
            await process.stdin.write(data)
        elif channel == RESIZE:
            size = orjson.loads(data)
            process.resize(int(size.get("Height", 0)), int(size.get("Width", 0)))
        elif channel == CLOSE and data == bytes([STDIN]):
            process.close_stdin()


async def _receive(websocket: WebSocket, sink: Callable[[int, bytes], Awaitable[None]]) -> None:
    while (message := await websocket.receive()) is not None:
        data = message.encode() if isinstance(message, str) else message
        if not data:
            continue
        # v5's close message is channel 255 with the number of the channel to close
        await sink(data[0], data[1:])


async def _copy(stream: Descriptor, websocket: WebSocket, channel: int | None) -> None:
    while data := await stream.read():
        if channel is not None:
            await _send(websocket, channel, data)


async def _copy_socket(connection: socket.socket, websocket: WebSocket, channel: int) -> None:
    loop = asyncio.get_running_loop()
    with contextlib.suppress(ConnectionError):
        while data := await loop.sock_recv(connection, 65536):
            await _send(websocket, channel, data)


async def _all(copies: list[Coroutine[Any, Any, None]]) -> None:
    async with asyncio.TaskGroup() as group:
        for copy in copies:
            group.create_task(copy)


async def _first_of(*works: Awaitable[None]) -> None:
    """Run coroutines until the first finishes, then cancel the rest.

    Errors other than a peer's disconnect are raised.
    """
    tasks = [asyncio.ensure_future(work) for work in works]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        outcomes = await asyncio.gather(*tasks, return_exceptions=True)
    for outcome in outcomes:
        if isinstance(outcome, Exception) and not isinstance(outcome, ConnectionError):
            raise outcome


async def _send(websocket: WebSocket, channel: int, data: bytes) -> None:
    await websocket.send(bytes([channel]) + data)


def exit_status(code: int) -> bytes:
    """Encode an exec's exit code as the v1 Status that is sent on the error channel."""
    if not code:
        return orjson.dumps({"metadata": {}, "status": "Success"})
    return orjson.dumps(
        {
            "metadata": {},
            "status": "Failure",
            "message": f"command terminated with non-zero exit code: exit status {code}",
            "reason": "NonZeroExitCode",
            "details": {"causes": [{"reason": "ExitCode", "message": str(code)}]},
        }
    )


def _failure_status(message: str) -> bytes:
    return orjson.dumps(
        {"metadata": {}, "status": "Failure", "message": message, "reason": "InternalError", "code": 500}
    )
