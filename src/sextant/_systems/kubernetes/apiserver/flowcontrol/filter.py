"""The priority and fairness middleware: classifies a request, queues it for a seat, or responds 429."""

import asyncio
import logging
import math
from functools import partial

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.instruments import PROCESS, Meter
from sextant._shared.kube.apimachinery import meta, status
from sextant._shared.wire.http.messages import Reply
from sextant._systems.etcd.engine import StoreError
from sextant._systems.kubernetes.apiserver.admission.config_cache import ConfigCache
from sextant._systems.kubernetes.apiserver.flowcontrol.matching import matches
from sextant._systems.kubernetes.apiserver.flowcontrol.seats import RejectedError, SeatAllocator
from sextant._systems.kubernetes.apiserver.objects.contract import WatchEvent
from sextant._systems.kubernetes.apiserver.request.chain import LONG_SUBRESOURCES
from sextant._systems.kubernetes.apiserver.request.context import ApiHandler, RequestContext
from sextant._systems.kubernetes.apiserver.request.user import IN_PROCESS
from sextant._systems.kubernetes.apiserver.server import ApiServer

GROUP = "flowcontrol.apiserver.k8s.io"
_STATUS_DELAY_SECONDS = 0.5
_LABELS = ("flow_schema", "priority_level")
_DISPATCHED = PROCESS.counter("apiserver_flowcontrol_dispatched_requests_total", "Requests seated.", *_LABELS)
_REJECTED = PROCESS.counter("apiserver_flowcontrol_rejected_requests_total", "Requests refused.", *_LABELS, "reason")
_EXECUTING = PROCESS.gauge("apiserver_flowcontrol_current_executing_requests", "Seats taken.", *_LABELS)
_WAITING = PROCESS.gauge("apiserver_flowcontrol_current_inqueue_requests", "Requests that wait for a seat.", *_LABELS)
_WAITED = PROCESS.histogram(
    "apiserver_flowcontrol_request_wait_duration_seconds",
    "Time until a request was seated or refused.",
    (0.005, 0.02, 0.1, 0.5, 1, 5, 15, 30),
    *_LABELS,
    "execute",
)
_log = logging.getLogger("sextant.apiserver.flowcontrol")


class FlowControl:
    """Applies API Priority and Fairness.

    A watch holds its seat only during setup, a streamed list until it is sent. Pod streams and in-process callers
    are exempt.
    """

    def __init__(self, server: ApiServer, seats: int) -> None:
        self._server = server
        self._seats = SeatAllocator(seats, server.clock)
        self._schemas, self._levels = ConfigCache(), ConfigCache()
        self._level_uids: dict[str, str] = {}
        self._in_force: list[JSONObject] = []
        self._changed = asyncio.Event()

    async def start(self) -> None:
        for plural, followed in (("prioritylevelconfigurations", self._levels), ("flowschemas", self._schemas)):
            await self._server.registry.store_of(GROUP, plural).observe(partial(self._observe, followed))
        self._server.routes.middlewares.append(lambda handler: partial(self._handle, handler))
        self._server.routes.collectors.append(self._limit_lines)
        self._server.spawn(self._report(), "status of flow schemas")

    async def _limit_lines(self) -> list[str]:
        seats = Meter().gauge("apiserver_flowcontrol_nominal_limit_seats", "A level's own seats.", "priority_level")
        for name, level in self._seats.levels.items():
            if math.isfinite(level.nominal):
                seats.set(level.nominal, name)
        return list(seats.lines())

    def _observe(self, followed: ConfigCache, event: WatchEvent) -> None:
        followed.observe(event)
        levels = [level for level in self._levels.all() if level.get("spec")]
        self._seats.configure({meta.name(level): level["spec"] for level in levels})
        self._level_uids = {meta.name(level): meta.uid(level) for level in levels}
        usable = (flow_schema for flow_schema in self._schemas.all() if _level_of(flow_schema) in self._level_uids)
        self._in_force = sorted(usable, key=lambda one: one["spec"].get("matchingPrecedence", 1000))
        self._changed.set()

    async def _handle(self, handler: ApiHandler, context: RequestContext) -> Reply:
        user, info = context.user, context.info
        if context.request.peer.address == IN_PROCESS or info.subresource in LONG_SUBRESOURCES:
            return await handler(context)
        schema = next((flow_schema for flow_schema in self._in_force if matches(flow_schema, user, info)), None)
        if schema is None:
            return await handler(context)
        name, level_name = meta.name(schema), _level_of(schema)
        marks = [
            ("x-kubernetes-pf-flowschema-uid", meta.uid(schema)),
            ("x-kubernetes-pf-prioritylevel-uid", self._level_uids[level_name]),
        ]
        context.on_reply.append(lambda reply: reply.headers.extend(marks))
        method = (schema["spec"].get("distinguisherMethod") or {}).get("type", "")
        level, flow = self._seats.levels[level_name], {"ByUser": user.name, "ByNamespace": info.namespace}.get(method)
        began = context.clock.monotonic()
        _WAITING.add(1, name, level_name)
        try:
            await self._seats.take(level, f"{name}/{flow}")
        except RejectedError as error:
            context.is_terminated = True
            _WAITED.observe(context.clock.monotonic() - began, name, level_name, "false")
            _REJECTED.inc(name, level_name, str(error))
            raise status.too_many_requests("Too many requests, please try again later.") from error
        finally:
            _WAITING.add(-1, name, level_name)
        _WAITED.observe(context.clock.monotonic() - began, name, level_name, "true")
        _DISPATCHED.inc(name, level_name)
        _EXECUTING.add(1, name, level_name)
        try:
            return await handler(context)
        finally:
            context.finish_with(partial(_EXECUTING.add, -1, name, level_name))
            context.finish_with(partial(self._seats.release, level))

    async def _report(self) -> None:
        while await self._changed.wait():
            await self._server.clock.sleep(_STATUS_DELAY_SECONDS)
            self._changed.clear()
            await asyncio.gather(*map(self._mark_dangling, self._schemas.all()))

    async def _mark_dangling(self, schema: JSONObject) -> None:
        is_found = _level_of(schema) in self._level_uids
        text = f'This FlowSchema references the PriorityLevelConfiguration object named "{_level_of(schema)}"'
        wanted = {
            "type": "Dangling",
            "status": str(not is_found),
            "reason": "Found" if is_found else "NotFound",
            "message": f"{text} and it exists" if is_found else f"{text} but there is no such object",
        }

        async def transform(live: JSONObject | None) -> JSONObject:
            assert live is not None
            others = [condition for condition in _conditions(live) if condition.get("type") != "Dangling"]
            now = meta.rfc3339(self._server.clock.now())
            return {**live, "status": {"conditions": [*others, {**wanted, "lastTransitionTime": now}]}}

        try:
            if not any(wanted.items() <= condition.items() for condition in _conditions(schema)):
                store = self._server.registry.store_of(GROUP, "flowschemas")
                await store.update("", meta.name(schema), transform, subresource="status")
        except (status.StatusError, StoreError) as error:
            _log.info("the status of flow schema %s could not be written: %s", meta.name(schema), error)


def _level_of(schema: JSONObject) -> str:
    return str(((schema.get("spec") or {}).get("priorityLevelConfiguration") or {}).get("name", ""))


def _conditions(schema: JSONObject) -> list[JSONObject]:
    return (schema.get("status") or {}).get("conditions") or []
