"""The HTTP server of all EventListeners, each at ``/NAMESPACE/NAME``. Its port is open only while one exists."""

import asyncio
from dataclasses import dataclass

import orjson

from sextant.addons.pipelines.cluster import Cluster
from sextant.addons.pipelines.triggers.event import Event
from sextant.addons.pipelines.triggers.kinds import EVENTLISTENERS
from sextant.addons.pipelines.triggers.sink import Outcome, Sink, ready_condition
from sextant.client.controller.runner import Result
from sextant.foundation.errors import SextantError
from sextant.foundation.jsonio import JSONObject
from sextant.foundation.lifecycle import running
from sextant.wire.http.messages import BodyTooLargeError, Request, Response
from sextant.wire.http.server import HttpServer, TCPListener
from sextant.wire.urls import join_host_port

MAX_PAYLOAD_BYTES = 8 << 20
_RETRY_SECONDS = 10.0


@dataclass(frozen=True, slots=True)
class _Binding:
    """The server's base URL, or the reason why it has none."""

    url: str = ""
    problem: str = ""


class Listeners:
    def __init__(self, cluster: Cluster, sink: Sink, address: TCPListener) -> None:
        self._cluster = cluster
        self._sink = sink
        self._address = address
        self._cache = cluster.caches[EVENTLISTENERS]
        self._changed = asyncio.Event()
        self._binding: asyncio.Future[_Binding] = asyncio.get_running_loop().create_future()

    async def serve(self) -> None:
        while True:
            await self._until(is_needed=True)
            server = HttpServer(self._handle, [self._address], clock=self._cluster.client.clock)
            try:
                async with running({"webhooks": server}):
                    authority = join_host_port(self._address.host, server.addresses[0][1])
                    self._binding.set_result(_Binding(f"{'https' if self._address.tls else 'http'}://{authority}"))
                    await self._until(is_needed=False)
                    self._binding = asyncio.get_running_loop().create_future()
            except (OSError, SextantError) as problem:
                if not self._binding.done():
                    self._binding.set_result(_Binding(problem=str(problem)))
                await self._cluster.client.clock.sleep(_RETRY_SECONDS)
                self._binding = asyncio.get_running_loop().create_future()

    async def _until(self, *, is_needed: bool) -> None:
        while bool(self._cache.lister.list()) != is_needed:
            self._changed.clear()
            await self._changed.wait()

    async def reconcile(self, key: str) -> Result | None:
        """Give the EventListener ``key`` its address and its ``Ready`` condition."""
        self._changed.set()
        if (listener := self._cache.store.get(key)) is None:
            return None
        binding = await asyncio.shield(self._binding)
        reason = "CannotListen" if binding.problem else "Listening"
        status: JSONObject = {"conditions": [ready_condition(listener, reason, binding.problem, self._cluster.now())]}
        status |= {"address": {"url": f"{binding.url}/{key}"}} if binding.url else {}
        if status != listener.get("status"):
            await self._cluster.client.update_status(EVENTLISTENERS, listener | {"status": status})
        return Result(_RETRY_SECONDS) if binding.problem else None

    async def _handle(self, request: Request) -> Response:
        if (listener := self._cache.store.get(request.path.strip("/"))) is None:
            return _answer(404, errorMessage="no such EventListener: the path is /NAMESPACE/NAME")
        if request.method != "POST":
            return Response(405, [("allow", "POST")])
        try:
            payload = await request.body(MAX_PAYLOAD_BYTES)
            body = orjson.loads(payload)
            orjson.dumps(body)  # refuses more than 255 levels, which triggers could not walk
        except BodyTooLargeError:
            return _answer(413, errorMessage=f"an event may have {MAX_PAYLOAD_BYTES} bytes")
        except (orjson.JSONDecodeError, orjson.JSONEncodeError):
            body = None
        if not isinstance(body, dict):
            return _answer(400, errorMessage="the body must be a JSON object: set the hook's type to application/json")
        url = request.path + (f"?{request.raw_query}" if request.raw_query else "")
        event, own = Event(payload, body, request.headers, url), listener["metadata"]
        outcome = await self._sink.deliver(
            {"apiVersion": EVENTLISTENERS.api_version, "kind": EVENTLISTENERS.kind, **listener}, event
        )
        status, details = _verdict(outcome)
        names = {"eventListener": own["name"], "namespace": own["namespace"], "eventListenerUID": own["uid"]}
        return _answer(status, **names, eventID=event.id, **details)


def _verdict(outcome: Outcome) -> tuple[int, JSONObject]:
    """Return the response's status and details. The causes of failures are only for those who may read events."""
    if outcome.is_forged:
        return 403, {"errorMessage": "; ".join(outcome.unauthenticated)}
    if outcome.failed:
        return 500, {"created": outcome.created, "errorMessage": "a trigger failed: see the EventListener's events"}
    return 202, {"created": outcome.created, "filtered": outcome.filtered}


def _answer(status: int, **fields: object) -> Response:
    return Response(
        status, [("content-type", "application/json"), ("x-content-type-options", "nosniff")], orjson.dumps(fields)
    )
