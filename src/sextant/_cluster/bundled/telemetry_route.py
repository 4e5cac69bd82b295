"""The API server's route to stored logs and traces. A user sees the namespaces in which they may ``get pods/log``."""

import contextlib
import os
import re
import stat
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final
from urllib.parse import urlencode

import orjson

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import failure
from sextant._shared.kube.client.stored_telemetry import PREFIX
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Reply, Response, TransportError
from sextant._systems.kubernetes.apiserver.request.authorization import Attributes, refusal
from sextant._systems.kubernetes.apiserver.request.context import ApiHandler, RequestContext
from sextant._systems.kubernetes.apiserver.server import ApiServer

_QUERY: Final = re.compile(r"[a-z]+")
_TIMEOUT_SECONDS: Final = 50.0
_JSON: Final = ("content-type", "application/json")


class TelemetryRoute:
    """Passes ``GET /telemetry/v1/QUERY`` on to the explorer's private socket, with the user's namespaces.

    It is a middleware, because the path needs no right of its own. ``access`` tells those namespaces.
    """

    def __init__(self, server: ApiServer, socket: Path) -> None:
        self._server = server
        self._socket = socket

    def install(self) -> None:
        self._server.routes.middlewares.append(lambda handler: partial(self._handle, handler))

    async def _handle(self, handler: ApiHandler, context: RequestContext) -> Reply:
        if not context.info.path.startswith(PREFIX):
            return await handler(context)
        name = context.info.path.removeprefix(PREFIX)
        if context.request.method != "GET" or not _QUERY.fullmatch(name):
            raise failure(404, "NotFound", f"expected GET {PREFIX}QUERY")
        scope, is_stored = await self._readable(context), self._socket.is_socket()
        if name == "access":
            namespaces = None if scope is None else list(scope)
            access: dict[str, object] = {"namespaces": namespaces, "stored": is_stored}
            if scope is not None:
                access["created"] = {namespace: time // 10**9 for namespace, time in scope.items()}
            return Response(200, [_JSON], orjson.dumps(access))
        if not is_stored:
            raise failure(404, "NotFound", "this cluster stores no logs or traces: no explorer is running")
        target = f"/api/v1/{name}?{urlencode({key: values[0] for key, values in context.query.items()})}"
        try:
            async with contextlib.AsyncExitStack() as stack:
                explorer = HttpClient(f"unix://{stack.enter_context(_pinned(self._socket))}")
                stack.push_async_callback(explorer.close)
                body = orjson.dumps(scope)
                answer = await explorer.request("POST", target, body=body, timeout_seconds=_TIMEOUT_SECONDS)
        except (OSError, TransportError) as error:
            raise failure(503, "ServiceUnavailable", f"the collector's explorer does not answer: {error}") from error
        if answer.status != 200:
            code = answer.status if answer.status in (400, 404) else 503
            reason = {400: "BadRequest", 404: "NotFound", 503: "ServiceUnavailable"}[code]
            problem = orjson.loads(answer.body)  # Jaeger's API has a form of its own
            raise failure(code, reason, str(problem.get("error") or problem["errors"][0]["msg"]))
        return Response(200, [_JSON], answer.body)

    async def _readable(self, context: RequestContext) -> dict[str, int] | None:
        """Return the namespaces whose logs the user may read, of those asked for; None if that is all.

        Each has its creation time in Unix nanoseconds: a right in it does not cover an earlier namespace of its name.

        Raises:
            StatusError: 403 if there is none.

        """
        authorize = self._server.chain.authorizer.authorize
        reading = partial(Attributes, context.user, "get", "", "v1", "pods", "log")
        wanted, notes = context.param("namespace"), context.audit_annotations
        notes["authorization.k8s.io/decision"] = "allow"
        if (await authorize(reading())).allowed:
            return None
        # A call has two ends, so the other end's namespace matters too.
        namespaces = await self._namespaces("" if context.info.path.endswith("/calls") else wanted)
        readable = {name: time for name, time in namespaces.items() if (await authorize(reading(name))).allowed}
        if not readable or (wanted and wanted not in readable):
            notes["authorization.k8s.io/decision"] = "forbid"
            raise refusal(reading(wanted), "")
        return readable

    async def _namespaces(self, only: str) -> dict[str, int]:
        """Return the creation time of each namespace, or ``only`` of one."""
        listed = await self._server.registry.store_of("", "namespaces").list()
        return {
            meta.name(namespace): round(meta.parse_rfc3339(namespace["metadata"]["creationTimestamp"])) * 10**9
            for namespace in listed["items"]
            if only in ("", meta.name(namespace))
        }


@contextlib.contextmanager
def _pinned(socket: Path) -> Iterator[str]:
    """Yield a short path to a socket. A link is refused: the confined collector could point it at any other socket."""
    descriptor = os.open(socket, os.O_PATH | os.O_NOFOLLOW)
    try:
        if not stat.S_ISSOCK(os.fstat(descriptor).st_mode):
            raise OSError(f"{socket.name} is not a socket")
        yield f"/proc/self/fd/{descriptor}"
    finally:
        os.close(descriptor)
