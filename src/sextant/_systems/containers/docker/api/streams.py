"""The routes for attach, logs, exec, resize, statistics and process lists."""

import contextlib
import re
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from functools import partial

import msgspec

from sextant._shared.wire.http.messages import RawStream, Reply, Response, UpgradeResponse, WebSocket, WebSocketResponse
from sextant._shared.wire.http.raw import RawConnection
from sextant._systems.containers.docker.api.calls import JSON_TYPE, Call, Routes, json_line, json_reply
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.errors import ConflictError, DockerError, InvalidParameterError
from sextant._systems.containers.docker.model.decoding import Body, Unsigned, decode
from sextant._systems.containers.docker.streams.attach import AttachOptions
from sextant._systems.containers.docker.streams.clients import (
    FRAME_HEADER,
    Client,
    HijackedClient,
    WebSocketClient,
    parse_detach_keys,
)
from sextant._systems.containers.docker.streams.execs import ExecConfig
from sextant._systems.containers.docker.streams.logs import LogQuery, Message, details
from sextant._systems.containers.docker.streams.stats import sample_stats
from sextant._systems.containers.docker.streams.tasks import find_task, require_task
from sextant._systems.containers.docker.streams.top import list_processes, validate_ps_arguments
from sextant._systems.containers.docker.times import parse_log_end, parse_unix_time
from sextant._systems.containers.runtime.monitor.log import STDERR, STDOUT

ROUTES = Routes()
type Session = Callable[[Client], Awaitable[None]]


class _ExecStart(Body):
    detach: bool = False
    tty: bool = False
    console_size: list[Unsigned] = msgspec.field(default_factory=list)


@ROUTES.on("POST", "/containers/{name}/attach")
async def attach(call: Call) -> Reply:
    try:
        session = _attach_session(call, _chosen_streams(call), has_input=call.flag("stdin"))
    except DockerError as error:  # Docker sends these as plain text
        return Response(error.status, [_content_type(call, is_multiplexed=False)], f"{error}\r\n".encode())
    return _hijack(call, session, is_multiplexed=not call.engine.store.get(call.name).config.get("Tty"))


@ROUTES.on("GET", "/containers/{name}/attach/ws")
async def attach_websocket(call: Call) -> Reply:
    if call.version < (1, 42):
        session = _attach_session(call, (STDOUT, STDERR), has_input=True)
    else:
        session = _attach_session(call, _chosen_streams(call), has_input=call.flag("stdin"))

    async def serve(socket: WebSocket) -> None:
        with contextlib.suppress(ConnectionError):  # the client has gone
            await session(WebSocketClient(socket))

    return WebSocketResponse(serve)


def _attach_session(call: Call, streams: tuple[int, ...], *, has_input: bool) -> Session:
    keys = parse_detach_keys(call.text("detachKeys"))
    if keys is None:
        raise InvalidParameterError(f"Invalid detach keys ({call.text('detachKeys')}) provided")
    container = call.engine.store.get(call.name)
    if container.state.status == "paused":
        raise ConflictError(f"container {call.name} is paused, unpause the container before attach")
    if container.state.status == "restarting":
        raise ConflictError(f"container {call.name} is restarting, wait until the container is running")
    options = AttachOptions(streams, has_input, call.flag("logs"), call.flag("stream"), keys)
    return partial(call.engine.streams.attach, container, options)


@ROUTES.on("GET", "/containers/{name}/logs")
async def logs(call: Call) -> Reply:
    streams = _chosen_streams(call)
    if not streams:
        raise InvalidParameterError("Bad parameters: you must choose at least one stream")
    container = await _settled_container(call)
    if container.state.status in ("removing", "dead"):
        raise ConflictError("can not get logs from container which is dead or marked for removal")
    query = LogQuery(
        streams,
        tail=int(call.text("tail")) if re.fullmatch(r"[0-9]{1,18}", call.text("tail")) else None,
        since=parse_unix_time(call.text("since")),
        until=parse_log_end(call.text("until")),
        has_timestamps=call.flag("timestamps"),
        details=f"{details(container.config, container.host_config)} ".encode() if call.flag("details") else b"",
    )
    batches = call.engine.streams.read_log(container, query, follow=call.flag("follow"))
    is_multiplexed = not container.config.get("Tty")
    body = _encoded(batches, _multiplex if is_multiplexed else _concatenate)
    return Response(200, [_content_type(call, is_multiplexed=is_multiplexed)], body)


def _multiplex(messages: list[Message]) -> bytes:
    return b"".join([FRAME_HEADER.pack(stream, len(text)) + text for stream, text in messages])


def _concatenate(messages: list[Message]) -> bytes:
    return b"".join([text for _, text in messages])


@ROUTES.on("POST", "/containers/{name}/resize")
async def resize(call: Call) -> Reply:
    height, width = _terminal_size(call)
    await call.engine.streams.resize(await _settled_container(call), height, width)
    return Response(200)


@ROUTES.on("GET", "/containers/{name}/stats")
async def stats(call: Call) -> Reply:
    store = call.engine.store
    container = store.get(call.name)
    is_stream = call.flag("stream", default=True)
    is_one_shot = call.flag("one-shot") and call.version >= (1, 41)
    if is_stream and is_one_shot:
        raise InvalidParameterError("cannot have stream=true and one-shot=true")
    samples = sample_stats(call.engine.daemon, store, container)
    if is_stream:
        return Response(200, [JSON_TYPE], _encoded(samples, json_line))
    async with contextlib.aclosing(samples):
        sample = await anext(samples)
        if not is_one_shot and find_task(store, container):  # clients compute rates from two samples
            sample = await anext(samples, sample)
    return json_reply(sample)


@ROUTES.on("GET", "/containers/{name}/top")
async def top(call: Call) -> Reply:
    ps_arguments = call.text("ps_args") or "-ef"
    validate_ps_arguments(ps_arguments)
    container = call.engine.store.get(call.name)
    task = require_task(call.engine.store, container)
    table = await list_processes(call.engine.daemon.context.cgroups, task, ps_arguments)
    call.engine.store.emit(container, "top")
    return json_reply(table)


@ROUTES.on("POST", "/containers/{name}/exec")
async def create_exec(call: Call) -> Reply:
    config = decode(await call.json_body(), ExecConfig)
    if not config.cmd:
        raise InvalidParameterError("No exec command specified")
    container = await _settled_container(call)
    execs = call.engine.streams.execs
    execs.require_active(container, call.name)
    return json_reply({"Id": execs.create(container, config).id}, 201)


@ROUTES.on("POST", "/exec/{name}/start")
async def start_exec(call: Call) -> Reply:
    options = decode(await call.json_body(), _ExecStart)
    execs = call.engine.streams.execs
    instance = execs.get(call.name)
    execs.require_active(instance.container)
    if options.detach:
        await execs.start(instance, options.console_size)
        return Response(200)
    return _hijack(call, partial(execs.run_attached, instance, options.console_size), is_multiplexed=not options.tty)


@ROUTES.on("POST", "/exec/{name}/resize")
async def resize_exec(call: Call) -> Reply:
    height, width = _terminal_size(call)
    execs = call.engine.streams.execs
    await execs.resize(execs.get(call.name), height, width)
    return Response(200)


@ROUTES.on("GET", "/exec/{name}/json")
async def inspect_exec(call: Call) -> Reply:
    return json_reply(call.engine.streams.execs.get(call.name).inspect())


async def _settled_container(call: Call) -> Container:
    """Return the container once a start that is under way has ended."""
    container = call.engine.store.get(call.name)
    async with call.engine.store.lock(container):
        return container


def _hijack(call: Call, session: Session, *, is_multiplexed: bool) -> Reply:
    """Hand the connection to ``session``, whether or not the client has asked for an upgrade."""

    async def serve(connection: RawStream) -> None:
        assert isinstance(connection, RawConnection)
        client = HijackedClient(connection, call.engine.daemon.clock, is_multiplexed=is_multiplexed)
        with contextlib.suppress(ConnectionError):  # the client has gone
            await session(client)
        await client.finish()

    if call.request.can_take_over:
        return UpgradeResponse(serve, [_content_type(call, is_multiplexed=is_multiplexed), ("upgrade", "tcp")])
    return UpgradeResponse(serve, [_content_type(call, is_multiplexed=False)], status=200)


def _content_type(call: Call, *, is_multiplexed: bool) -> tuple[str, str]:
    kind = "multiplexed" if is_multiplexed and call.version >= (1, 42) else "raw"
    return "content-type", f"application/vnd.docker.{kind}-stream"


def _chosen_streams(call: Call) -> tuple[int, ...]:
    return tuple(stream for stream, name in ((STDOUT, "stdout"), (STDERR, "stderr")) if call.flag(name))


def _terminal_size(call: Call) -> tuple[int, int]:
    height, width = call.integer("h"), call.integer("w")
    if height is None or width is None:
        raise InvalidParameterError("the parameters h and w are required")
    return height, width


async def _encoded[Item](items: AsyncGenerator[Item], encode: Callable[[Item], bytes]) -> AsyncIterator[bytes]:
    async with contextlib.aclosing(items):
        async for item in items:
            yield encode(item)
