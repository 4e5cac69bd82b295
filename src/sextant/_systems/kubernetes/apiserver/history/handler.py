"""Serves the history. A user gets the records of exactly the objects that they may read."""

import asyncio
from dataclasses import replace
from typing import Final

import msgspec

from sextant._shared.foundation.secrets import may_name_secret
from sextant._shared.kube.apimachinery import meta, status
from sextant._shared.kube.kinds.changes import MAX_LIMIT, PATH, Change
from sextant._shared.kube.kinds.workloads.diff import mask, masked_again
from sextant._shared.wire.http.messages import Reply
from sextant._systems.kubernetes.apiserver.history.archive import ArchiveError, Query, Row
from sextant._systems.kubernetes.apiserver.history.recorder import Recorder
from sextant._systems.kubernetes.apiserver.history.replication import Replicator
from sextant._systems.kubernetes.apiserver.objects.lookup import RegistryLookup
from sextant._systems.kubernetes.apiserver.request.authorization import Attributes, attributes_of, refusal
from sextant._systems.kubernetes.apiserver.request.context import ApiHandler, RequestContext
from sextant._systems.kubernetes.apiserver.request.path import is_true
from sextant._systems.kubernetes.apiserver.request.replies import bytes_reply
from sextant._systems.kubernetes.apiserver.request.user import ANONYMOUS, UserInfo
from sextant._systems.kubernetes.apiserver.server import ApiServer

_DEFAULT_LIMIT: Final = 500
_PAGE: Final = 250
_MAX_RESPONSE_BYTES: Final = 16 << 20


class HistoryHandler:
    """Middleware that answers the history's path. Reading needs no right of its own: each record is authorized."""

    def __init__(self, server: ApiServer, recorder: Recorder, replicator: Replicator | None = None) -> None:
        self._server = server
        self._recorder = recorder
        self._replicator = replicator

    def __call__(self, handler: ApiHandler) -> ApiHandler:
        async def handle(context: RequestContext) -> Reply:
            if context.info.path != PATH:
                return await handler(context)
            return await (self._purge(context) if context.request.method == "DELETE" else self._list(context))

        return handle

    async def _purge(self, context: RequestContext) -> Reply:
        attributes = attributes_of(context)
        if not (await self._server.chain.authorizer.authorize(attributes)).allowed:
            raise refusal(attributes, "")
        if any(map(context.param, ("since", "until", "limit", "dryRun"))):
            raise status.bad_request("a purge takes only namespace, group, kind and name")
        query = replace(_query(context), until=self._server.clock.now())
        await self._recorder.flush()
        try:
            if self._replicator:
                await self._replicator.share_purge(query)
            count = await asyncio.to_thread(self._recorder.archive.purge, query)
        except ArchiveError as error:
            raise status.service_unavailable(f"the history of changes cannot be purged: {error}") from error
        return bytes_reply(msgspec.json.encode({"purged": count}), "application/json")

    async def _list(self, context: RequestContext) -> Reply:
        if context.request.method != "GET" or context.user.name == ANONYMOUS.name:
            raise refusal(attributes_of(context), "the history is only read, and only by authenticated users")
        query, limit = _query(context), _limit(context)
        access = _Access(self._server, context.user)
        await access.require(query)
        await self._recorder.flush()
        try:
            records, is_truncated = await self._read(query, limit, access)
            gaps = [*await asyncio.to_thread(self._recorder.archive.gaps), *self._recorder.unsaved_gaps]
        except ArchiveError as error:
            raise status.service_unavailable(f"the history of changes cannot be read: {error}") from error
        parse = meta.parse_rfc3339
        gaps = [gap for gap in gaps if parse(gap.end) >= query.since and parse(gap.start) < query.until]
        items = await asyncio.to_thread(lambda: [_without_secrets(record) for record in reversed(records)])
        document = {"items": items, "gaps": gaps, "truncated": is_truncated}
        return bytes_reply(msgspec.json.encode(document), "application/json")

    async def _read(self, query: Query, limit: int, access: _Access) -> tuple[list[bytes], bool]:
        """Return the newest records that the user may see, and whether there are more."""
        records: list[bytes] = []
        room, last = _MAX_RESPONSE_BYTES, None
        while rows := await asyncio.to_thread(self._recorder.archive.page, query, last, _PAGE):
            for last in rows:
                if await access.allows(last):
                    if len(records) == limit or room < 0:
                        return records, True
                    records.append(last.record)
                    room -= len(last.record)
        return records, False


class _Access:
    """One user's rights to records, remembered for one request."""

    def __init__(self, server: ApiServer, user: UserInfo) -> None:
        self._server, self._user = server, user
        self._decisions: dict[tuple[str, str, str, str], bool] = {}
        self._created: dict[str, float] = {}

    async def require(self, query: Query) -> None:
        """Refuse a query for a kind or an object that the user may not read, rather than answer it with nothing."""
        for resource in (registered.resource for registered in self._server.registry.all()):
            if (resource.group, resource.kind) == (query.group, query.kind):
                key = (resource.group, resource.plural, query.namespace if resource.namespaced else "")
                if not await self._may(*key) and not (query.name and await self._may(*key, query.name)):
                    raise refusal(self._attributes(*key, query.name), "")
                return

    async def allows(self, row: Row) -> bool:
        """Whether the user may list the record's resource, or get its object.

        A right in a namespace does not extend to an earlier namespace of the same name.
        """
        group, resource, name = ("", "events", "") if row.category == "event" else (row.group, row.resource, row.name)
        if await self._may(group, resource, ""):
            return True
        key = (group, resource, row.namespace)
        is_allowed = await self._may(*key) or (bool(name) and await self._may(*key, name))
        namespace = row.name if (group, resource) == ("", "namespaces") else row.namespace
        return is_allowed and (not namespace or row.time >= await self._creation(namespace))

    async def _creation(self, namespace: str) -> float:
        if namespace not in self._created:
            live = await RegistryLookup(self._server.registry).find("", "namespaces", "", namespace)
            created = meta.creation_timestamp(live) if live else None
            self._created[namespace] = meta.parse_rfc3339(created) if created else float("inf")
        return self._created[namespace]

    async def _may(self, group: str, resource: str, namespace: str, name: str = "") -> bool:
        key = (group, resource, namespace, name)
        if key not in self._decisions:
            self._decisions[key] = (await self._server.chain.authorizer.authorize(self._attributes(*key))).allowed
        return self._decisions[key]

    def _attributes(self, group: str, resource: str, namespace: str, name: str) -> Attributes:
        attributes = Attributes(self._user, "get" if name else "list", group, "", resource, "", namespace, name)
        return replace(attributes, namespace=name) if (group, resource) == ("", "namespaces") else attributes


def _without_secrets(record: bytes) -> msgspec.Raw:
    """Mask a record as it is served, since the release that stored it may have recognized fewer secrets."""
    if not may_name_secret(record.decode()):
        return msgspec.Raw(record)
    change = msgspec.json.decode(record, type=Change)
    fields = tuple(map(masked_again, change.fields))
    event = change.event and msgspec.structs.replace(change.event, message=mask(change.event.message))
    return msgspec.Raw(msgspec.json.encode(msgspec.structs.replace(change, fields=fields, event=event)))


def _query(context: RequestContext) -> Query:
    optional = (("automatic", "automatic"), ("events", "event"))
    categories = ("change", *(category for name, category in optional if is_true(context.param(name))))
    subject = (context.param(name) for name in ("namespace", "group", "kind", "name"))
    namespace, group, kind, name = subject
    since, until = _time(context, "since", 0), _time(context, "until", float("inf"))
    return Query(since, until, namespace, group, kind, name, categories)


def _time(context: RequestContext, name: str, default: float) -> float:
    try:
        return meta.parse_rfc3339(text) if (text := context.param(name)) else default
    except ValueError as error:
        raise status.bad_request(f"{name} must be a time in RFC 3339 form, not {context.param(name)!r:.80}") from error


def _limit(context: RequestContext) -> int:
    text = context.param("limit", str(_DEFAULT_LIMIT))
    if not (text.isascii() and text.isdecimal() and len(text) < 9 and 0 < int(text) <= MAX_LIMIT):
        raise status.bad_request(f"limit must be a number from 1 to {MAX_LIMIT}, not {text!r:.80}")
    return int(text)
