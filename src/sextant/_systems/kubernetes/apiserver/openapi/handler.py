"""Handlers of /openapi/v2 and /openapi/v3/..., with content hashes that allow permanent caching.

Documents are rendered in time slices, from a snapshot of what is served, since CRDs may change between two slices.
"""

import asyncio
import hashlib
import io
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

import orjson

from sextant._shared.foundation.concurrency.timeslices import TimeSlice, checkpoint, run_in_slices
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import failure, page_not_found
from sextant._shared.wire.http.messages import Reply, Response
from sextant._systems.kubernetes.apiserver.openapi.definitions import CustomSchema, describe
from sextant._systems.kubernetes.apiserver.openapi.documents import document_v2, document_v3
from sextant._systems.kubernetes.apiserver.openapi.operations import group_path
from sextant._systems.kubernetes.apiserver.openapi.protobuf import encode_v2
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.replies import JSON, cached_reply, choose, etag_of
from sextant._systems.kubernetes.apiserver.request.routes import Routes
from sextant._systems.kubernetes.apiserver.request.served import ServedResources, ServedVersion

PROTOBUF_V2 = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf"
# Clients ask with the "@", which no media type may hold; they are answered with a type their parser takes.
PROTOBUF_V2_ANSWERED = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf"


@dataclass(frozen=True, slots=True)
class _Rendered:
    body: bytes
    etag: str


@dataclass(frozen=True, slots=True)
class _Snapshot:
    """What one generation serves. ``hashes`` is by the path of a group version; ``rendered`` is filled on demand."""

    generation: int
    versions: list[ServedVersion]
    custom_schema: CustomSchema
    outline: CustomSchema
    hashes: dict[str, tuple[str, ServedVersion]]
    rendered: dict[str, _Rendered]


class OpenAPI:
    """Serves the OpenAPI documents, caching each by a hash of its inputs."""

    def __init__(
        self,
        served: ServedResources,
        custom_schema: CustomSchema,
        version: str,
        narrow: Callable[[str, JSONObject], JSONObject] | None = None,
        *,
        freeze: Callable[[], CustomSchema] | None = None,
        freeze_outlines: Callable[[], CustomSchema] | None = None,
    ) -> None:
        """``narrow`` is given each definition with its name, and returns what to publish of it.

        ``freeze`` is for schemas that change: it returns a ``custom_schema`` that keeps its present answers.
        ``freeze_outlines`` may leave the schemas of properties as ``orjson.Fragment``, which version 3 only copies.
        """
        self._narrow = narrow
        self._served = served
        self._freeze = freeze or (lambda: custom_schema)
        self._freeze_outlines = freeze_outlines or self._freeze
        self._version = version
        self._snapshot = _Snapshot(-1, [], custom_schema, custom_schema, {}, {})
        self._turn = asyncio.Lock()  # so that concurrent first readers share the work

    def install(self, routes: Routes) -> None:
        routes.paths["/openapi/v2"] = self.handle_v2
        routes.paths["/openapi/v3"] = self.handle_v3
        routes.paths["/openapi/v3/"] = self.handle_v3

    async def handle_v3(self, context: RequestContext) -> Reply:
        _require_get(context)
        choose(context.request.headers.get("accept"), [JSON])
        snapshot = await self._current()
        wanted = context.request.path.removeprefix("/openapi/v3").strip("/")
        if not wanted:
            paths = {path: {"serverRelativeURL": _url(path, digest)} for path, (digest, _) in snapshot.hashes.items()}
            body = orjson.dumps({"paths": paths})
            return cached_reply(context.request, body, JSON, etag_of(body))
        if wanted not in snapshot.hashes:
            raise page_not_found()
        digest, served = snapshot.hashes[wanted]
        asked = context.param("hash")
        if asked and asked != digest:
            # The client knows an older root document: what it asks for is now found elsewhere.
            return Response(301, [("Location", _url(wanted, digest)), ("Content-Length", "0")])
        rendered = await self._once(snapshot, digest, partial(self._render, digest, served, snapshot.outline))
        reply = cached_reply(context.request, rendered.body, JSON, rendered.etag)
        reply.headers.append(("Cache-Control", "public, immutable" if asked else "no-cache, private"))
        return reply

    async def handle_v2(self, context: RequestContext) -> Reply:
        _require_get(context)
        media_type = choose(context.request.headers.get("accept"), [JSON, PROTOBUF_V2, PROTOBUF_V2_ANSWERED])
        snapshot = await self._current()
        if media_type == PROTOBUF_V2:
            media_type = PROTOBUF_V2_ANSWERED
        rendered = await self._once(snapshot, media_type, partial(self._render_v2, media_type, snapshot))
        return cached_reply(context.request, rendered.body, media_type, rendered.etag)

    async def _current(self) -> _Snapshot:
        wanted = self._served.generation
        if self._snapshot.generation < wanted:
            async with self._turn:
                if self._snapshot.generation < wanted:
                    self._snapshot = await run_in_slices(self._take_snapshot, is_repeatable=True)
        return self._snapshot

    def _take_snapshot(self) -> _Snapshot:
        generation, custom_schema, outline = self._served.generation, self._freeze(), self._freeze_outlines()
        versions = [version for group in self._served.groups() for version in group.versions]
        hashes = {
            group_path(version.group, version.version): (self._digest(version, outline), version)
            for version in versions
            if version.delegate is None or version.delegate.openapi_v3
        }
        current = {digest for digest, _ in hashes.values()}
        rendered = {key: value for key, value in self._snapshot.rendered.items() if key in current}
        return _Snapshot(generation, versions, custom_schema, outline, hashes, rendered)

    async def _once(self, snapshot: _Snapshot, key: str, render: Callable[[], _Rendered]) -> _Rendered:
        if key not in snapshot.rendered:
            async with self._turn:
                if key not in snapshot.rendered:
                    snapshot.rendered[key] = await run_in_slices(render, is_repeatable=False)
                    await TimeSlice().wait()  # compressing and sending it take a slice of their own
        return snapshot.rendered[key]

    def _digest(self, served: ServedVersion, custom_schema: CustomSchema) -> str:
        """Return a hash of a document's inputs, which identifies its content without rendering it."""
        if served.delegate is not None:
            return hashlib.sha256(served.delegate.openapi_v3).hexdigest().upper()
        made_from = [self._version, repr(served.resources)]
        for resource in served.resources:
            checkpoint()
            custom = custom_schema(resource)
            if custom is not None:
                made_from.append(etag_of(orjson.dumps(custom, option=orjson.OPT_SORT_KEYS)))
        return hashlib.sha256("\n".join(made_from).encode()).hexdigest().upper()

    def _render(self, digest: str, served: ServedVersion, custom_schema: CustomSchema) -> _Rendered:
        if served.delegate is not None:
            return _Rendered(served.delegate.openapi_v3, f'"{digest}"')
        described = [describe(resource, custom_schema(resource)) for resource in served.resources]
        document = document_v3(described, custom_schema, self._version)
        self._narrow_all(document["components"]["schemas"])
        body = _json(document, 3)
        return _Rendered(body, f'"{digest}"')

    def _narrow_all(self, definitions: JSONObject) -> None:
        if self._narrow:
            for name, definition in definitions.items():
                checkpoint()
                definitions[name] = self._narrow(name, definition)

    def _render_v2(self, media_type: str, snapshot: _Snapshot) -> _Rendered:
        custom_schema = snapshot.custom_schema
        resources = (resource for version in snapshot.versions for resource in version.resources)
        described = [describe(resource, snapshot.outline(resource)) for resource in resources]
        document = document_v2(described, custom_schema, self._version)
        self._narrow_all(document["definitions"])
        for delegate in (version.delegate for version in snapshot.versions):
            if delegate is not None and delegate.openapi_v2:
                part = orjson.loads(delegate.openapi_v2)
                # Our own definitions win: no extension can redefine a built-in kind.
                document |= {key: part[key] | document[key] for key in ("paths", "definitions")}
        body = encode_v2(document) if media_type == PROTOBUF_V2_ANSWERED else _json(document, 2)
        return _Rendered(body, etag_of(body))


def _json(document: JSONObject, levels: int) -> bytes:
    text = io.BytesIO()  # unlike a join, it copies between the checkpoints
    _write_json(text, document, levels)
    return text.getvalue()


def _write_json(text: io.BytesIO, value: Any, levels: int) -> None:
    """Write the JSON of ``value``, with a checkpoint at each member of its outer ``levels`` of objects."""
    if not (levels and value and isinstance(value, dict)):
        checkpoint()
        text.write(orjson.dumps(value))
        return
    for position, (key, member) in enumerate(value.items()):
        text.write(b"%b%b:" % (b"," if position else b"{", orjson.dumps(key)))
        _write_json(text, member, levels - 1)
    text.write(b"}")


def _url(path: str, digest: str) -> str:
    return f"/openapi/v3/{path}?hash={digest}"


def _require_get(context: RequestContext) -> None:
    if context.request.method not in {"GET", "HEAD"}:
        raise failure(405, "MethodNotAllowed", "the server does not allow this method on the requested resource")
