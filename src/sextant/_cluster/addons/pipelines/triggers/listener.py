"""The HTTP server of all EventListeners, each at ``/NAMESPACE/NAME``. Its port is open only while one exists."""

import asyncio
import logging
from dataclasses import dataclass, replace

import orjson

from sextant._cluster.addons.pipelines.cluster import Cluster
from sextant._cluster.addons.pipelines.triggers.event import Event
from sextant._cluster.addons.pipelines.triggers.kinds import EVENTLISTENERS
from sextant._cluster.addons.pipelines.triggers.sink import Outcome, Sink, ready_condition
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.apimachinery.meta import key_of
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.cache.informer import EventHandler
from sextant._shared.kube.client.controller.runner import Result
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._shared.kube.kinds.hostports import POLICY_NAME, POLICY_NAMESPACE, PortPolicy, policy_data
from sextant._shared.wire.http.messages import BodyTooLargeError, Request, Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.urls import join_host_port

logger = logging.getLogger("sextant.addons.pipelines.triggers.listener")

MAX_PAYLOAD_BYTES = 8 << 20
MAX_PENDING, MAX_PENDING_BYTES = 256, 64 << 20
"""The limits of the deliveries in progress, which outlast their connections."""
_NOT_JSON = "the body must be a JSON object: set the hook's type to application/json"
_RETRY_SECONDS = 10.0
_POLICY_SECONDS = 60.0
"""How soon a listener's status shows a new limit of the port policy. Deliveries obey it at once."""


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
        self._deliveries = asyncio.TaskGroup()
        self._pending: dict[asyncio.Task[Response], int] = {}

    async def serve(self) -> None:
        def changed(*_: object) -> None:
            self._changed.set()

        self._cache.add_handler(EventHandler(changed, changed, changed))
        async with self._deliveries:
            await self._listen()

    async def _listen(self) -> None:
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
        if (listener := self._cache.store.get(key)) is None:
            return None
        binding = await asyncio.shield(self._binding)
        reason = "CannotListen" if binding.problem else "Listening"
        if refusal := await self._refusal(listener):
            binding, reason = _Binding(problem=refusal), "PortRefused"
        status: JSONObject = {"conditions": [ready_condition(listener, reason, binding.problem, self._cluster.now())]}
        status |= {"address": {"url": f"{binding.url}/{key}"}} if binding.url else {}
        if status != listener.get("status"):
            await self._cluster.client.update_status(EVENTLISTENERS, listener | {"status": status})
        return Result(_RETRY_SECONDS if binding.problem else _POLICY_SECONDS)

    async def _refusal(self, listener: JSONObject) -> str:
        """Return why the port policy keeps a listener's namespace from the host's ports, or ""."""
        try:
            config_map = await self._cluster.find(CONFIGMAPS, POLICY_NAME, POLICY_NAMESPACE) or {}
        except StatusError as error:
            if error.reason != "Forbidden":
                raise
            return PortPolicy.forbidden("the pipelines system").problem
        return PortPolicy.parse(policy_data(config_map)).namespace_refusal(listener["metadata"]["namespace"])

    async def _handle(self, request: Request) -> Response:
        if (listener := self._cache.store.get(request.path.strip("/"))) is None:
            return _answer(404, errorMessage="no such EventListener: the path is /NAMESPACE/NAME")
        if request.method != "POST":
            return Response(405, [("allow", "POST")])
        try:
            payload = await request.body(MAX_PAYLOAD_BYTES)
        except BodyTooLargeError:
            return _answer(413, errorMessage=f"an event may have {MAX_PAYLOAD_BYTES} bytes")
        if len(self._pending) >= MAX_PENDING or sum(self._pending.values()) + len(payload) > MAX_PENDING_BYTES:
            return _answer(503, errorMessage="too many deliveries are in progress: send this one again later")
        url = request.path + (f"?{request.raw_query}" if request.raw_query else "")
        source = {"apiVersion": EVENTLISTENERS.api_version, "kind": EVENTLISTENERS.kind, **listener}
        delivery = self._deliveries.create_task(self._deliver(source, Event(payload, {}, request.headers, url)))
        self._pending[delivery] = len(payload)
        delivery.add_done_callback(self._pending.pop)
        return await asyncio.shield(delivery)  # Git hosts hang up after 5 or 10 s, and do not send it again

    async def _deliver(self, listener: JSONObject, unparsed: Event) -> Response:
        """Run the listener's triggers. Parsing is costly, so it waits until one of them has accepted the signature."""
        try:
            if refusal := await self._refusal(listener):
                return _answer(403, errorMessage=refusal)
            if (outcome := await self._sink.screen(listener, unparsed)) is None:
                if (body := _parse(unparsed.payload)) is None:
                    return _answer(400, errorMessage=_NOT_JSON)
                outcome = await self._sink.deliver(listener, replace(unparsed, body=body))
        except Exception as problem:
            logger.exception("event %s of EventListener %s is lost", unparsed.id, key_of(listener))
            outcome = Outcome(failed=[one_sentence(problem)])
            self._cluster.events.warning(listener, "TriggerFailed", outcome.failed[0])
        (status, details), own = _verdict(outcome), listener["metadata"]
        names = {"eventListener": own["name"], "namespace": own["namespace"], "eventListenerUID": own["uid"]}
        return _answer(status, **names, eventID=unparsed.id, **details)


def _parse(payload: bytes) -> JSONObject | None:
    try:
        body = orjson.loads(payload)
        orjson.dumps(body)  # refuses more than 255 levels, which triggers could not walk
    except orjson.JSONDecodeError, orjson.JSONEncodeError:
        return None
    return body if isinstance(body, dict) else None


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
