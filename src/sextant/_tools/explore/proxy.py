"""The proxy between the controller and the API server: records requests, and injects a run's fault."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Container
from dataclasses import replace
from urllib.parse import urlencode

import orjson

from sextant._shared.kube.apimachinery.protobuf import MEDIA_TYPE
from sextant._shared.wire.http.messages import BodyStream, Handler, Headers, Reply, Response, StreamingResponse
from sextant._systems.kubernetes.apiserver.persistence.keys import object_key, resource_prefix
from sextant._tools.explore.calls import Call, is_success, resource_version, written_uid
from sextant._tools.explore.faults import Fault, Kind, WriteKey
from sextant._tools.explore.mirror import Mirror
from sextant._tools.explore.rbac import needed_access
from sextant._tools.explore.records import Record, Write
from sextant._tools.explore.watches import WatchStream, failure

HOT_LOOP_WRITES = 200
"""So many changes to one object in one step are a loop."""


class FaultProxy:
    """Passes the controller's requests to ``upstream``. ``kill`` returns when the controller is dead."""

    def __init__(
        self,
        upstream: Handler,
        mirror: Mirror,
        record: Record,
        fault: Fault | None,
        kill: Callable[[], Awaitable[None]],
    ) -> None:
        self.watches: set[WatchStream] = set()
        self.leases: set[tuple[str, str]] = set()
        self.requests = 0
        self.in_flight = 0
        self.is_holding = False
        self.is_stale = False
        self.stale_revision = 0
        self.stale_resource: str | None = None
        """The only resource that a stale view covers; None for all."""
        self._upstream, self._mirror, self._record, self._kill = upstream, mirror, record, kill
        self._armed = fault
        self._crashes = 0
        self._counts: Counter[tuple[int, str, str, str]] = Counter()
        self._writing = asyncio.Lock()

    async def handle(self, call: Call) -> Reply:
        if call.is_bookkeeping or not call.info.is_resource:
            reply = await self._upstream(call.request)
            if call.info.resource == "leases" and call.request.method != "GET" and is_success(reply):
                self.leases.add((call.info.namespace, call.name.rpartition("/")[2]))
        else:
            self.requests += 1
            self.in_flight += 1
            try:
                reply = await (self._write_in_turn(call) if call.is_write else self._read(call))
            finally:
                self.in_flight -= 1
        self._record.accesses.update(needed_access(call, created=getattr(reply, "status", 0) == 201))
        return reply

    def hold_watches(self) -> None:
        self.is_holding = True
        for watch in self.watches:
            watch.hold()

    def expire_watches(self) -> bool:
        """End the watches that have missed events, and return whether there were any."""
        self.is_holding = False
        expired = {watch for watch in list(self.watches) if watch.expire()}
        self.watches -= expired
        return bool(expired)

    def catch_up(self, resources: Container[str] | None = None) -> None:
        """End the stale view, and deliver every event since: those of ``resources``, or all."""
        self.is_stale = False
        for watch in list(self.watches):
            if resources is None or watch.resource in resources:
                watch.release()

    def _lags(self, resource: str) -> bool:
        return self.is_stale and self.stale_resource in {None, resource}

    async def _read(self, call: Call) -> Reply:
        # Only resourceVersion=0 allows an old state. A streaming list is consistent, but a server may have that
        # feature turned off, and then client-go falls back to such a list.
        accepts_any = call.info.verb == "list" and call.parameter("resourceVersion") == "0"
        self._record.accepts_stale_reads |= accepts_any or call.is_streaming_list
        if self._lags(call.resource) and call.is_streaming_list:
            message = "sendInitialEvents is forbidden for watch unless the WatchList feature gate is enabled"
            return _refusal(422, "Invalid", message)
        if self._lags(call.resource) and accepts_any:
            exact = {"resourceVersion": [str(self.stale_revision)], "resourceVersionMatch": ["Exact"], "limit": []}
            call.request.raw_query = urlencode(call.request.query() | exact, doseq=True)
            reply = await self._upstream(call.request)
            self._record.has_fired |= is_success(reply)
            return reply
        reply = await self._upstream(call.request)
        if call.info.verb == "watch" and isinstance(reply, StreamingResponse):
            return self._intercept(reply, call.resource)
        return reply

    def _intercept(self, reply: StreamingResponse, resource: str) -> StreamingResponse:
        def start(client: BodyStream) -> None:
            watch = WatchStream(client, resource, is_protobuf=MEDIA_TYPE in Headers(reply.headers).get("content-type"))
            self.watches.add(watch)
            client.on_closed(lambda: self.watches.discard(watch))
            if self._lags(resource):
                watch.hold()
            reply.start(watch)

        return replace(reply, start=start)

    async def _write_in_turn(self, call: Call) -> Reply:
        """Serialize writes, so that each has a definite number and none slips in behind a crash."""
        crashes = self._crashes
        async with self._writing:
            if crashes != self._crashes:
                return _refusal(503, "ServiceUnavailable", "the client was killed")
            return await self._write(call)

    async def _write(self, call: Call) -> Reply:
        write, fault = self._identify(call), self._armed
        is_target = fault and fault.step == write.step and fault.write in {write.by_name, write.by_order}
        kind = fault.kind if fault and is_target else None
        if kind is Kind.THROTTLE:
            self._fire()
            return _refusal(429, "TooManyRequests", "Too many requests, please try again later.")
        if kind is Kind.CONFLICT and write.is_conditional and await self._cause_conflict(call):
            self._fire()
        if kind is Kind.MISSED:
            self._armed = None
            self.hold_watches()
        before = await self._mirror.revision()
        reply = await self._upstream(call.request)
        version = None if call.info.verb.startswith("delete") else resource_version(reply)
        if not is_success(reply) or (version or await self._mirror.revision()) <= before:
            return reply
        self._count(await self._with_evidence(write, call, reply))
        if kind is Kind.STALE:
            self.stale_revision = before
        elif kind is Kind.LOST_REPLY:
            self._fire()
            return _refusal(504, "Timeout", "Timeout: request did not complete within the allotted timeout")
        elif kind is Kind.CRASH:
            self._fire()
            try:
                await self._kill()
            finally:
                self._crashes += 1
        return reply

    async def _cause_conflict(self, call: Call) -> bool:
        """Rewrite the call's object, and return whether it was found.

        A made-up 409 would lack the watch event that a correct controller may rely on.
        """
        for built_in in (False, True):
            prefix = resource_prefix(call.info.group, call.info.resource, built_in=built_in)
            if (key := object_key(prefix, "", call.name)) in self._mirror.objects:
                await self._mirror.rewrite(key)
                return True
        return False

    def _identify(self, call: Call) -> Write:
        step, verb = len(self._record.steps) - 1, call.info.verb
        by_name, by_order = (
            WriteKey(verb, call.resource, name, self._counts[step, verb, call.resource, name] + 1)
            for name in (call.name, "")
        )
        return Write(step, by_name, by_order, verb != "create" and bool(call.metadata.get("resourceVersion")))

    async def _with_evidence(self, write: Write, call: Call, reply: Reply) -> Write:
        return replace(
            write,
            request=await call.describe(),
            uid=written_uid(reply),
            is_creation=getattr(reply, "status", 0) == 201,
            is_after_fault=self._record.has_fired,
        )

    def _count(self, write: Write) -> None:
        self._record.writes.append(write)
        for key in (write.by_order, write.by_name):
            self._counts[write.step, key.verb, key.resource, key.name] = key.nth
        if key.nth == HOT_LOOP_WRITES and not key.name.endswith("*"):
            self._record.unsettled = f"{key.verb} of {key.resource} {key.name} {key.nth} times in step {write.step}"

    def _fire(self) -> None:
        self._armed = None
        self._record.has_fired = True


def _refusal(code: int, reason: str, message: str) -> Response:
    return Response(code, [("content-type", "application/json")], orjson.dumps(failure(code, reason, message)))
