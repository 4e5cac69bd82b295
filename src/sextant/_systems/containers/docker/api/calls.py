"""A request to the Engine API as its handler sees it, and the tables that lead to handlers."""

import re
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from typing import NamedTuple

import orjson

from sextant._shared.wire.http.messages import Reply, Request, Response
from sextant._systems.containers.docker.engine import Engine
from sextant._systems.containers.docker.errors import InvalidParameterError
from sextant._systems.containers.docker.filters import Filters

type Version = tuple[int, ...]
JSON_TYPE = ("content-type", "application/json")
MAX_JSON_BYTES = 1 << 20


@dataclass(frozen=True, slots=True)
class Call:
    """One request. ``name`` is the part of its path that the route has ``{name}`` for."""

    engine: Engine
    request: Request
    version: Version
    name: str
    query: dict[str, list[str]]

    def text(self, key: str, default: str = "") -> str:
        return self.query.get(key, [default])[0]

    def flag(self, key: str, *, default: bool = False) -> bool:
        if key not in self.query:
            return default
        return self.text(key).strip().lower() not in ("", "0", "no", "false", "none")

    def integer(self, key: str) -> int | None:
        """Return a parameter's number, or None if it is absent or empty."""
        text = self.text(key)
        if text and not re.fullmatch(r"[-+]?[0-9]{1,18}", text):
            raise InvalidParameterError(f'invalid value for {key}: "{text}" is not a number')
        return int(text) if text else None

    def filters(self, accepted: Collection[str] | None = None) -> Filters:
        return Filters(self.text("filters"), accepted)

    async def json_body(self) -> bytes:
        """Return the undecoded body, which must be empty or declared as JSON."""
        body = await self.request.body(MAX_JSON_BYTES)
        declared = self.request.headers.get("content-type")
        if (body or declared) and declared.partition(";")[0].strip().lower() != "application/json":
            raise InvalidParameterError(f"unsupported Content-Type header ({declared}): must be 'application/json'")
        return body


type RouteHandler = Callable[[Call], Awaitable[Reply]]


class Route(NamedTuple):
    """A method and a pattern of paths without their version, with the handler."""

    method: str
    pattern: re.Pattern[str]
    handler: RouteHandler


class Routes(list[Route]):
    """The routes of one subject. The first that matches is used."""

    def on(self, method: str, path: str) -> Callable[[RouteHandler], RouteHandler]:
        """Return a decorator that adds a handler. ``{name}`` in ``path`` matches any text, slashes included."""

        def add(handler: RouteHandler) -> RouteHandler:
            self.append(Route(method, re.compile(path.replace("{name}", "(?P<name>.*)")), handler))
            return handler

        return add


def json_line(document: object) -> bytes:
    return orjson.dumps(document, option=orjson.OPT_APPEND_NEWLINE)


def json_reply(document: object, status: int = 200) -> Response:
    return Response(status, [JSON_TYPE], json_line(document))
