"""Checks a request's API version, finds its handler, and turns failures into Docker's error replies."""

import logging
import posixpath
import re
from collections.abc import Sequence
from urllib.parse import parse_qs, quote, unquote

from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.images.errors import CodedError
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.wire.http.messages import BodyReadError, BodyTooLargeError, Reply, Request, Response
from sextant._systems.containers.docker.api import (
    builder,
    containers,
    files,
    images,
    networks,
    projects,
    streams,
    system,
    volumes,
)
from sextant._systems.containers.docker.api.calls import MAX_JSON_BYTES, Call, Route, Version, json_reply
from sextant._systems.containers.docker.engine import Engine
from sextant._systems.containers.docker.errors import (
    DockerError,
    InvalidParameterError,
    NotFoundError,
    UnavailableError,
    UnsupportedError,
)

logger = logging.getLogger("sextant.docker")

ROUTES = [
    route
    for subject in (system, containers, streams, files, images, networks, volumes, projects, builder)
    for route in subject.ROUTES
]
_VERSIONED_PATH = re.compile(r"/v([0-9.]{1,20})(/.*)", re.DOTALL)
_CANCELLABLE = re.compile(r"/(build|images/create|images/load|push|wait|attach)$")
"""The POST requests that upload an archive or wait, and so end with their client."""
_UPLOADS = ("/build", "/images/load")
_NAME_WITH_SLASH = re.compile(r"(/v[0-9.]+)?/containers//[^/]+(/[a-z]+)*")
"""A container's name as the list has it. Docker redirects, which makes most clients turn a POST into a GET."""
_PLUGIN = re.compile(r"/plugins/(.+)/json")
_HEADERS = [
    ("api-version", system.API_VERSION),
    ("docker-experimental", "false"),
    ("ostype", "linux"),
    ("server", f"Docker/{system.DOCKER_VERSION} (linux)"),
]
_REFUSED_PARTS = {
    **dict.fromkeys(("swarm", "nodes", "services", "tasks", "secrets", "configs"), "Swarm"),
    "plugins": "plug-ins",
}
_STATUS_OF_REFUSAL = {400: 400, 403: 403, 413: 400, 422: 400}
"""For the API server's statuses that are the client's fault."""


async def handle(engine: Engine, request: Request, routes: Sequence[Route] = ROUTES) -> Reply:
    """Answer a request. A change is carried out whole, even if its client disconnects."""
    if request.method not in ("POST", "DELETE") or (request.method == "POST" and _CANCELLABLE.search(request.path)):
        return await _answer(engine, request, routes)
    try:
        await request.body(MAX_JSON_BYTES)
    except BodyTooLargeError as error:
        return _error_reply(error)
    return await engine.daemon.shield(_answer(engine, request, routes))


async def _answer(engine: Engine, request: Request, routes: Sequence[Route]) -> Reply:
    try:
        reply = await _call(engine, request, routes)
    except BodyReadError:
        raise
    except Exception as error:
        if not isinstance(error, SextantError | BodyTooLargeError):
            logger.exception("%s %s has failed", request.method, request.path)
        reply = _error_reply(error)
    reply.headers = [*reply.headers, *_HEADERS]
    return reply


async def _call(engine: Engine, request: Request, routes: Sequence[Route]) -> Reply:
    path = unquote(request.path)
    if (clean := _clean_path(path)) != path and not _NAME_WITH_SLASH.fullmatch(path):
        location = f"{quote(clean, safe='/:@')}?{request.raw_query}".removesuffix("?")
        return Response(301, [("location", location)])
    versioned = _VERSIONED_PATH.fullmatch(path)
    version_text, path = versioned.groups() if versioned else (system.API_VERSION, path)
    version = _supported_version(version_text)
    for route in routes:
        if route.method == request.method and (match := route.pattern.fullmatch(path)):
            name = match.groupdict().get("name", "")
            return await route.handler(Call(engine, request, version, name, await _parameters(request, path)))
    if request.method == "GET" and (plugin := _PLUGIN.fullmatch(path)):  # `docker inspect` tries every kind of object
        raise NotFoundError(f'plugin "{plugin[1]}" not found')
    if part := _REFUSED_PARTS.get(path.lstrip("/").partition("/")[0]):
        refusal = UnavailableError if part == "Swarm" else UnsupportedError  # 503 tells clients "not in a swarm"
        raise refusal(f"Sextant does not support {part}")
    raise NotFoundError("page not found")


def _clean_path(path: str) -> str:
    """Return a path without empty and dot segments, as Docker's router wants it."""
    clean = posixpath.normpath("/" + path.lstrip("/"))
    return f"{clean.rstrip('/')}/" if path.endswith("/") else clean


async def _parameters(request: Request, path: str) -> dict[str, list[str]]:
    """Return the parameters of the query, after those of a form in the body, as ``curl -d`` sends them.

    curl gives an archive the media type of a form too.
    """
    parameters = request.query()
    media_type = request.headers.get("content-type").partition(";")[0].strip().lower()
    is_upload = path in _UPLOADS or "fromSrc" in parameters
    if request.method == "POST" and media_type == "application/x-www-form-urlencoded" and not is_upload:
        form = (await request.body(MAX_JSON_BYTES)).decode(errors="replace")
        for name, values in parse_qs(form, keep_blank_values=True).items():
            parameters[name] = [*values, *parameters.get(name, ())]
    return parameters


def _supported_version(text: str) -> Version:
    version = _parse_version(text)
    if version < _parse_version(system.MIN_API_VERSION):
        raise InvalidParameterError(
            f"client version {text} is too old. Minimum supported API version is {system.MIN_API_VERSION}, "
            "please upgrade your client to a newer version"
        )
    if version > _parse_version(system.API_VERSION):
        raise InvalidParameterError(
            f"client version {text} is too new. Maximum supported API version is {system.API_VERSION}"
        )
    return version


def _parse_version(text: str) -> Version:
    return tuple(int(number or 0) for number in text.split("."))


def _error_reply(error: Exception) -> Response:
    match error:
        case DockerError(status=304):
            return Response(304)
        case DockerError():
            return json_reply({"message": str(error)}, error.status)
        case CodedError():
            status = error.http_status
        case StatusError():
            status = _STATUS_OF_REFUSAL.get(error.code, 500)
        case BodyTooLargeError():
            return json_reply({"message": str(error)}, 400)
        case _:
            status = 500
    return json_reply({"message": one_sentence(error)}, status)
