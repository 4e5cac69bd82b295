"""The routes of a container's lifecycle."""

import asyncio

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.http.messages import BodyStream, Reply, Response, StreamingResponse
from sextant._systems.containers.docker.api.calls import JSON_TYPE, MAX_JSON_BYTES, Call, Routes, json_line, json_reply
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.containers.listing import FILTERS
from sextant._systems.containers.docker.errors import DockerError, InvalidParameterError
from sextant._systems.containers.docker.model.config import parse_create, parse_update
from sextant._systems.containers.docker.model.signals import parse_signal
from sextant._systems.containers.docker.store.service import WAIT_CONDITIONS

ROUTES = Routes()
_MAX_START_BODY_BYTES = 7
"""Old clients send ``{}`` or ``null``."""


@ROUTES.on("GET", "/containers/json")
async def list_containers(call: Call) -> Reply:
    summaries = await call.engine.containers.summaries(
        call.filters(FILTERS),
        includes_stopped=call.flag("all"),
        limit=call.integer("limit") or 0,
        has_sizes=call.flag("size"),
    )
    return json_reply(summaries)


@ROUTES.on("GET", "/containers/{name}/json")
async def inspect(call: Call) -> Reply:
    container = _container(call)
    async with call.engine.store.lock(container):  # a client that has seen output must not find it merely created
        document = call.engine.containers.inspect(container, call.version)
    if call.flag("size"):
        document |= await call.engine.containers.sizes(container)
    return json_reply(document)


@ROUTES.on("POST", "/containers/create")
async def create(call: Call) -> Reply:
    request = parse_create(await call.json_body(), call.version)
    platform = call.text("platform") if call.version >= (1, 41) else ""
    container, warnings = await call.engine.containers.create(request, call.text("name"), platform)
    return json_reply({"Id": container.id, "Warnings": warnings}, 201)


@ROUTES.on("POST", "/containers/prune")
async def prune(call: Call) -> Reply:
    return json_reply(await call.engine.containers.prune(call.filters(("label", "label!", "until"))))


@ROUTES.on("POST", "/containers/{name}/start")
async def start(call: Call) -> Reply:
    if len(await call.request.body(MAX_JSON_BYTES)) > _MAX_START_BODY_BYTES:
        raise InvalidParameterError(
            "starting container with non-empty request body was deprecated since API v1.22 and removed in v1.24"
        )
    if call.text("checkpoint") or call.text("checkpoint-dir"):
        raise InvalidParameterError("Sextant does not support checkpoints")
    await call.engine.containers.supervisor.start(_container(call), can_wait=call.flag("sextant-can-wait"))
    return Response(204)


@ROUTES.on("POST", "/containers/{name}/stop")
async def stop(call: Call) -> Reply:
    signal_name, seconds = _stop_options(call)
    container = _container(call)
    try:
        await call.engine.containers.supervisor.stop(container, signal_name, seconds)
    except InvalidParameterError as error:
        raise DockerError(f"cannot stop container: {call.name}: {error}") from error
    return Response(204)


@ROUTES.on("POST", "/containers/{name}/restart")
async def restart(call: Call) -> Reply:
    signal_name, seconds = _stop_options(call)
    container = _container(call)
    try:
        await call.engine.containers.supervisor.restart(container, signal_name, seconds)
    except DockerError as error:
        raise DockerError(f"Cannot restart container {call.name}: {error}") from error
    return Response(204)


@ROUTES.on("POST", "/containers/{name}/kill")
async def kill(call: Call) -> Reply:
    try:
        number = parse_signal(call.text("signal") or "KILL")
        await call.engine.containers.supervisor.kill(_container(call), number)
    except DockerError as error:
        raise type(error)(f"cannot kill container: {call.name}: {error}") from error
    return Response(204)


@ROUTES.on("POST", "/containers/{name}/pause")
async def pause(call: Call) -> Reply:
    await call.engine.store.pause(_container(call))
    return Response(204)


@ROUTES.on("POST", "/containers/{name}/unpause")
async def unpause(call: Call) -> Reply:
    await call.engine.store.unpause(_container(call))
    return Response(204)


@ROUTES.on("POST", "/containers/{name}/wait")
async def wait(call: Call) -> Reply:
    """Send the headers at once: by them a client knows that it can start the container without missing its exit."""
    condition = call.text("condition") if call.version >= (1, 30) else ""
    if condition and condition not in WAIT_CONDITIONS:
        raise InvalidParameterError(f'invalid condition: "{condition}"')
    container = _container(call)
    async with call.engine.store.lock(container):  # a start in progress counts as running
        exited = call.engine.store.wait(container, condition or "not-running")

    def begin(stream: BodyStream) -> None:
        def finish(_: asyncio.Future[int]) -> None:
            if not stream.is_closed:
                stream.write(json_line(_wait_result(container, exited.result())))
                stream.close()

        def give_up() -> None:
            exited.cancel()

        exited.add_done_callback(finish)
        stream.on_closed(give_up)

    return StreamingResponse(begin, 200, [JSON_TYPE])


@ROUTES.on("POST", "/containers/{name}/rename")
async def rename(call: Call) -> Reply:
    if not call.text("name"):
        raise InvalidParameterError("Neither old nor new names may be empty")
    await call.engine.containers.rename(_container(call), call.text("name"))
    return Response(204)


@ROUTES.on("POST", "/containers/{name}/update")
async def update(call: Call) -> Reply:
    changes = parse_update(await call.json_body())
    warnings = await call.engine.containers.update(call.name, changes, allows_any_port=call.flag("anyPort"))
    return json_reply({"Warnings": warnings or None})


@ROUTES.on("DELETE", "/containers/{name}")
async def remove(call: Call) -> Reply:
    if call.flag("link"):
        await call.engine.networks.remove_link(call.name)
    else:
        container = _container(call)
        await call.engine.containers.remove(container, is_forced=call.flag("force"), removes_volumes=call.flag("v"))
    return Response(204)


def _container(call: Call) -> Container:
    return call.engine.store.get(call.name)


def _stop_options(call: Call) -> tuple[str, int | None]:
    return call.text("signal") if call.version >= (1, 42) else "", call.integer("t")


def _wait_result(container: Container, exit_code: int) -> JSONObject:
    result: JSONObject = {"StatusCode": exit_code}
    if container.state.error:
        result["Error"] = {"Message": container.state.error}
    return result
