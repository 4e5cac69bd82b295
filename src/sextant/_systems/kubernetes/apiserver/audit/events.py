"""The audit events of one request, from RequestReceived to ResponseComplete."""

from collections.abc import AsyncIterator, Iterable
from contextlib import aclosing, nullcontext
from types import AsyncGeneratorType
from typing import Any, Final

import orjson

from sextant._shared.foundation.concurrency.timeslices import TimeSlice
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.wire.http.messages import BodyStream, Reply, Response, StreamingResponse
from sextant._systems.kubernetes.apiserver.audit.log import AuditLog
from sextant._systems.kubernetes.apiserver.audit.policy import Policy, Rule, Stage
from sextant._systems.kubernetes.apiserver.authz.reviews import user_document
from sextant._systems.kubernetes.apiserver.objects.slicer import Slicer
from sextant._systems.kubernetes.apiserver.request.body import content_type, parse
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.negotiation import YAML

_LEADING_KEYS: Final = ("kind", "apiVersion", "level", "auditID")


class Auditor:
    """Audits requests. The handler chain calls it after authentication, whether that succeeded or failed."""

    def __init__(self, policy: Policy, log: AuditLog) -> None:
        self._policy = policy
        self._log = log

    def __call__(self, context: RequestContext) -> None:
        rule = self._policy.rule_for(context.user, context.info)
        if rule is not None:
            audit_context = _AuditContext(context, rule, self._log)
            audit_context.record("RequestReceived")
            context.on_reply.append(audit_context.follow)
            context.before_reply.append(audit_context.read_bodies)
            if rule.level == "RequestResponse":
                context.on_large_list = audit_context.note_list


class _AuditContext:
    def __init__(self, context: RequestContext, rule: Rule, log: AuditLog) -> None:
        self._context = context
        self._rule = rule
        self._log = log
        self._user = context.user
        # What passes through a proxy is an application's traffic, with its passwords, and no object of the API.
        self._has_objects = context.info.is_resource and context.info.subresource != "proxy"
        self._logs_answer = rule.level == "RequestResponse" and self._has_objects
        self._event = _event(context, rule.level)
        self._has_read_bodies = False
        self._status: JSONObject = {}
        self._line_with_list: bytearray | None = None
        """The start of the last event's line, up to the end of a large list."""

    def record(self, stage: Stage) -> None:
        line, self._line_with_list = self._line_with_list, None
        if stage in self._rule.omit_stages:
            return
        self._event |= {"stage": stage, "stageTimestamp": meta.rfc3339_micro(self._context.clock.now())}
        if line is None:
            self._log.write(orjson.dumps(self._event, option=orjson.OPT_APPEND_NEWLINE))
        else:
            rest = {key: value for key, value in self._event.items() if key not in _LEADING_KEYS}
            line += b",%b\n" % orjson.dumps(rest).removeprefix(b"{")
            self._log.write(line)

    async def note_list(self, empty: JSONObject, items: Iterable[bytes]) -> None:
        """Put a large list into the event's line item by item, so that it is never parsed or copied whole."""
        start = {key: self._event[key] for key in _LEADING_KEYS} | {"responseObject": empty}
        line = bytearray(orjson.dumps(start).removesuffix(b"]}}"))
        time_slice = TimeSlice(self._context.clock)
        for position, item in enumerate(items):
            if position:
                line += b","
            line += _without_managed_fields(item) if self._rule.omit_managed_fields else item
            await time_slice.next()
        line += b"]}"
        self._line_with_list = line

    async def read_bodies(self, reply: Reply) -> None:
        """Decode the request and the reply for the event, in time slices if one is large."""
        slicer = Slicer(self._context.clock, self._context.body if self._has_objects else b"")
        slicer.meet(self._answer_to_read(reply), as_yaml=_media_type(reply).startswith(YAML))
        await slicer.run(self._read_bodies, reply)

    def follow(self, reply: Reply) -> None:
        context, event = self._context, self._event
        if not self._has_read_bodies:  # the client has left, which must not keep its objects out of the log
            self._read_bodies(reply)
        code = reply.status if isinstance(reply, Response | StreamingResponse) else 101
        event["responseStatus"] = {"metadata": {}, "code": code} | self._status
        event["annotations"] = context.audit_annotations
        if code >= 400:
            self._line_with_list = None
        if context.user is not self._user:
            event["impersonatedUser"] = user_document(context.user)
        is_whole = isinstance(reply, Response) and isinstance(reply.body, bytes)
        if is_whole or context.info.verb in {"list", "deletecollection"}:  # those are streamed, but not long-running
            self.record("ResponseComplete")
        else:
            self.record("ResponseStarted")
            self._await_end(reply)

    def _read_bodies(self, reply: Reply) -> None:
        if self._has_objects and self._context.body:
            self._note_request()
        if body := self._answer_to_read(reply):
            self._note_answer(reply, body)
        self._has_read_bodies = True

    def _answer_to_read(self, reply: Reply) -> bytes:
        """Return the reply's body if the event needs something of it."""
        if not isinstance(reply, Response) or not isinstance(reply.body, bytes):
            return b""
        is_missing = self._logs_answer and self._line_with_list is None
        return reply.body if is_missing or reply.status >= 400 else b""

    def _note_request(self) -> None:
        sent = self._request_document()
        if isinstance(sent, dict) and meta.name(sent):
            self._event["objectRef"].setdefault("name", meta.name(sent))
        if sent is not None and self._rule.level != "Metadata":
            self._event["requestObject"] = sent

    def _request_document(self) -> Any:
        context = self._context
        if context.body_as_json is not None:
            return self._document(context.body_as_json, "application/json")
        # Go's clients send JSON as an apply's YAML.
        as_json = self._document(context.body, "application/json") if context.body.startswith(b"{") else None
        return as_json or self._document(context.body, content_type(context))

    def _note_answer(self, reply: Reply, body: bytes) -> None:
        answer = self._document(body, _media_type(reply))
        if isinstance(answer, dict) and answer.get("kind") == "Status":
            told = ("status", "message", "reason", "details")
            self._status = {key: answer[key] for key in told if key in answer}
        if self._logs_answer and answer is not None:
            self._event["responseObject"] = answer

    def _document(self, body: bytes, media_type: str) -> Any:
        """Decode a body for an audit event. Returns None on failure, so that the request is still logged."""
        syntax = media_type.partition(";")[0].replace("+", "/").rpartition("/")[2]
        try:
            document = parse(body, f"application/{syntax}")[0]
            orjson.dumps([document])
        except StatusError, orjson.JSONEncodeError:
            return None
        if self._rule.omit_managed_fields and isinstance(document, dict):
            items = document.get("items")
            for element in (document, *(items if isinstance(items, list) else ())):
                if isinstance(element, dict):
                    meta.metadata(element).pop("managedFields", None)
        return document

    def _await_end(self, reply: Reply) -> None:
        if isinstance(reply, Response):
            assert not isinstance(reply.body, bytes)
            reply.body = self._pieces(reply.body)
        elif isinstance(reply, StreamingResponse):
            start = reply.start

            def started(stream: BodyStream) -> None:
                stream.on_closed(lambda: self.record("ResponseComplete"))
                start(stream)

            reply.start = started
        else:
            serve = reply.serve

            async def served(connection: Any) -> None:
                try:
                    await serve(connection)
                finally:
                    self.record("ResponseComplete")

            reply.serve = served

    async def _pieces(self, body: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        try:
            async with aclosing(body) if isinstance(body, AsyncGeneratorType) else nullcontext():
                async for piece in body:
                    yield piece
        finally:
            self.record("ResponseComplete")


def _media_type(reply: Reply) -> str:
    return next((value for name, value in reply.headers if name.lower() == "content-type"), "")


def _without_managed_fields(item: bytes) -> bytes:
    document = orjson.loads(item)
    meta.metadata(document).pop("managedFields", None)
    return orjson.dumps(document)


def _event(context: RequestContext, level: str) -> JSONObject:
    request, info = context.request, context.info
    forwarded = [part.strip() for part in request.headers.get("x-forwarded-for").split(",") if part.strip()]
    peer = request.peer.address
    event: JSONObject = {
        "kind": "Event",
        "apiVersion": "audit.k8s.io/v1",
        "level": level,
        "auditID": context.audit_id,
        "stage": "",
        "requestURI": f"{request.path}?{request.raw_query}" if request.raw_query else request.path,
        "verb": info.verb,
        "user": user_document(context.user) if context.user.name else {},
        "sourceIPs": [*forwarded, (peer.rpartition(":")[0] or peer).strip("[]")],
        "userAgent": request.headers.get("user-agent")[:1024],
        "requestReceivedTimestamp": meta.rfc3339_micro(context.clock.now()),
    }
    if info.is_resource:
        reference = {key: getattr(info, key) for key in ("resource", "namespace", "name", "subresource")}
        reference |= {"apiGroup": info.group, "apiVersion": info.version}
        event["objectRef"] = {key: value for key, value in reference.items() if value}
    return event
