"""How programs on the machine reach the engine: the variables for Docker's clients, and Sextant's own few requests."""

import re
from collections.abc import Mapping
from http import HTTPStatus
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

import orjson

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.concurrency.waiting import Patience
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError

_NAMES_ANOTHER_ENGINE = re.compile(r"DOCKER_(CONTEXT|TLS|TLS_VERIFY|CERT_PATH|MACHINE_NAME)|BUILDX_BUILDER|TC_HOST")
_READ_SECONDS = 60.0
_LISTEN_SECONDS = 10.0
_PULL_SECONDS = 2000.0
"""Longer than the engine allows for the pull and the start of BuildKit."""


class EngineError(SextantError):
    """The engine has refused a request, or has not answered it."""


class NoEngineError(EngineError):
    """The engine's socket cannot be reached."""


class NotFoundError(EngineError):
    """The engine lacks the object."""


class Builder(NamedTuple):
    """The engine's builder. BuildKit has a ``client`` program for its ``address``, and buildah a ``reason``."""

    is_buildkit: bool
    version: str = ""
    client: str = ""
    address: str = ""
    reason: str = ""
    may_pull: bool = False
    """Whether a request that is no probe would try to get BuildKit for the first time."""
    gateway: str = ""
    """The address at which BuildKit's steps reach the machine."""


def client_environment(socket: Path, inherited: Mapping[str, str], *, is_classic: bool) -> dict[str, str]:
    """Return the whole environment of a client of the engine at ``socket``, with or without the classic builder."""
    kept = {name: value for name, value in inherited.items() if not _NAMES_ANOTHER_ENGINE.fullmatch(name)}
    return kept | {"DOCKER_HOST": f"unix://{socket}"} | ({"DOCKER_BUILDKIT": "0"} if is_classic else {})


async def find_builder(socket: Path, *, is_probe: bool = False) -> Builder:
    """Ask the engine for its builder. Unless it ``is_probe``, the engine first pulls and starts BuildKit if it can."""
    target, seconds = ("/sextant/builder?probe=1", _READ_SECONDS) if is_probe else ("/sextant/builder", _PULL_SECONDS)
    answer = await _request(socket, "GET", target, seconds)
    if answer["Name"] != "buildkit":
        return Builder(False, reason=answer["Reason"], may_pull=answer.get("MayPull", False))
    return Builder(True, answer["Version"], answer["Client"], answer["Address"], gateway=answer.get("Gateway", ""))


async def call_engine(socket: Path, method: str, path: str, **query: object) -> Any:
    """Send a request without a body, and return the JSON of its reply, if any. A parameter that is None is left out."""
    parameters = urlencode({name: value for name, value in query.items() if value is not None})
    seconds = _READ_SECONDS if method == "GET" else None  # a stop takes as long as its container asks for
    return await _request(socket, method, f"{quote(path)}?{parameters}", seconds)


async def _request(socket: Path, method: str, target: str, seconds: float | None) -> Any:
    client = HttpClient(f"unix://{socket}")
    try:
        reply = await client.request(method, target, timeout_seconds=seconds)
    except TimeoutError as error:
        raise EngineError(f"the engine at {socket} has not answered in time") from error
    except (TransportError, OSError) as error:
        raise NoEngineError(f"the engine does not answer: {one_sentence(error)}") from error
    finally:
        await client.close()
    try:
        document = orjson.loads(reply.body) if reply.body else None
    except orjson.JSONDecodeError as error:
        raise EngineError(f"the engine has answered with the status {reply.status}, and without JSON") from error
    if reply.status >= HTTPStatus.BAD_REQUEST:
        error_type = NotFoundError if reply.status == HTTPStatus.NOT_FOUND else EngineError
        raise error_type(document["message"] if document else f"the engine has answered {reply.status}")
    return document


async def wait_for_engine(socket: Path) -> None:
    """Return once the engine has answered. A node that has just started listens a moment after its runtime does."""
    patience = Patience(SystemClock(), _LISTEN_SECONDS)
    while True:
        try:
            await call_engine(socket, "GET", "/version")
        except NoEngineError as error:
            await patience.sleep_or_raise(error)
        else:
            return
