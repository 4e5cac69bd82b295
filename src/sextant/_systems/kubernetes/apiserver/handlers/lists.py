"""The reply to a list, in every format.

A body is a start, the items with a separator between them, and an end. The items are immutable objects of one revision,
so a large list is encoded piece by piece as the client reads, and a slow reader costs one piece of memory. If an item
fails, the transport breaks the reply off.
"""

from collections.abc import AsyncGenerator
from functools import partial
from typing import Final, NamedTuple

import orjson

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.timeslices import TimeSlice
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.protobuf import encode_message
from sextant._shared.kube.apimachinery.protobuf.fields import META
from sextant._shared.kube.apimachinery.protobuf.framing import ENVELOPE_END, list_start
from sextant._shared.kube.apimachinery.steps import count_step
from sextant._shared.kube.apimachinery.table import build_table
from sextant._shared.wire.http.messages import Response
from sextant._systems.kubernetes.apiserver.cache.encodings import Encode
from sextant._systems.kubernetes.apiserver.cache.reader import ListResult
from sextant._systems.kubernetes.apiserver.handlers.encoders import META_VERSION
from sextant._systems.kubernetes.apiserver.handlers.items import json_item, protobuf_item, row_item
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource
from sextant._systems.kubernetes.apiserver.objects.slicer import LARGE_BYTES, Slicer
from sextant._systems.kubernetes.apiserver.persistence.bulk import exceeds
from sextant._systems.kubernetes.apiserver.persistence.encoded import StoredObject, without_type
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.negotiation import (
    JSON,
    PROTOBUF,
    YAML,
    ResponseFormat,
    document_reply,
    wants_pretty,
)
from sextant._systems.kubernetes.apiserver.request.streaming import PIECE_BYTES, may_stream, stream

STREAMED_BYTES: Final = 256 * 1024
"""A list is streamed if its objects are larger than this in the store."""


class _Layout(NamedTuple):
    start: bytes
    encode: Encode
    separator: bytes
    end: bytes


async def list_reply(
    ctx: RequestContext, registered: RegisteredResource, listed: ListResult, accepted: ResponseFormat, include: str
) -> Response:
    """``include`` is a table's ``includeObject`` parameter."""
    empty = empty_list(registered, listed.metadata(), accepted)
    if not listed.items:
        return document_reply(ctx, empty, accepted)
    is_large = exceeds(listed.items, STREAMED_BYTES)
    if is_large:
        await TimeSlice(ctx.clock).wait()
        if ctx.on_large_list is not None:
            await ctx.on_large_list(empty, map(_json_encoder(ctx, registered, accepted, include), listed.items))
    if accepted.media_type == PROTOBUF:
        encode = protobuf_item(registered, is_partial=bool(accepted.transform))
        layout = await _protobuf_layout(empty, encode, listed.items, ctx.clock)
    else:
        lay_out = _yaml_layout if accepted.media_type == YAML else _pretty_layout if wants_pretty(ctx) else _json_layout
        layout = lay_out(empty, _json_encoder(ctx, registered, accepted, include))
    pieces = _pieces(layout, listed.items, ctx.clock)
    reply = Response(200, [("content-type", accepted.content_type)])
    if is_large and may_stream(ctx):
        stream(ctx, reply, pieces)
    else:
        reply.body = b"".join([piece async for piece in pieces])
    return reply


def empty_list(registered: RegisteredResource, metadata: JSONObject, accepted: ResponseFormat) -> JSONObject:
    """Return the document of a list without its items or rows, which are its last member."""
    if accepted.transform == "Table":
        table = build_table(registered.columns(), [], list_metadata=metadata)
        return table | {"apiVersion": f"meta.k8s.io/{accepted.version}"}
    if accepted.transform:
        return {"kind": "PartialObjectMetadataList", "apiVersion": META_VERSION, "metadata": metadata, "items": []}
    if not registered.typed:
        metadata = {"continue": "", **metadata}  # a list of custom resources has the token even if it is empty
    kind = registered.resource.list_kind
    return {"kind": kind, "apiVersion": registered.api_version, "metadata": metadata, "items": []}


def _json_encoder(
    ctx: RequestContext, registered: RegisteredResource, accepted: ResponseFormat, include: str
) -> Encode:
    if accepted.transform == "Table":
        return row_item(registered, include, ctx.clock.now())
    encode = json_item(registered, is_partial=bool(accepted.transform))
    is_plain = accepted.content_type == PROTOBUF or (accepted.content_type == JSON and not wants_pretty(ctx))
    if is_plain and registered.typed and PROTOBUF in ctx.request.headers.get("accept"):
        # Go's typed clients, which offer protobuf, compare items with objects whose kind their decoder has cleared.
        return lambda stored: without_type(encode(stored))
    return encode


def _json_layout(empty: JSONObject, encode: Encode) -> _Layout:
    return _Layout(orjson.dumps(empty).removesuffix(b"]}"), encode, b",", b"]}\n")


def _pretty_layout(empty: JSONObject, encode: Encode) -> _Layout:
    def indented(stored: StoredObject) -> bytes:
        text = b"\n" + orjson.dumps(orjson.loads(encode(stored)), option=orjson.OPT_INDENT_2)
        return text.replace(b"\n", b"\n    ")

    start = orjson.dumps(empty, option=orjson.OPT_INDENT_2).removesuffix(b"]\n}")
    return _Layout(start, indented, b",", b"\n  ]\n}\n")


def _yaml_layout(empty: JSONObject, encode: Encode) -> _Layout:
    def entry(stored: StoredObject) -> bytes:
        return yamlio.dump([orjson.loads(encode(stored))], checkpoint=count_step).encode()

    member = next(reversed(empty))
    before, _, after = yamlio.dump(empty).partition(f"\n{member}: []\n")
    return _Layout(f"{before}\n{member}:\n".encode(), entry, b"", after.encode())


async def _protobuf_layout(empty: JSONObject, encode: Encode, items: list[StoredObject], clock: Clock) -> _Layout:
    """The start holds the length of all items. Those that the encoding cache has no room for are encoded twice."""
    size, time_slice = 0, TimeSlice(clock)
    for item in items:
        if time_slice.is_used_up():
            await time_slice.wait()
        data = encode(item) if len(item.value) <= LARGE_BYTES else await _in_slices(encode, item, clock)
        size += len(data)
    metadata = encode_message(f"{META}ListMeta", empty["metadata"])
    return _Layout(list_start(empty["apiVersion"], empty["kind"], metadata, size), encode, b"", ENVELOPE_END)


async def _in_slices(encode: Encode, item: StoredObject, clock: Clock) -> bytes:
    return await Slicer(clock, item.value).run_repeatable(partial(encode, item))


async def _pieces(layout: _Layout, items: list[StoredObject], clock: Clock) -> AsyncGenerator[bytes]:
    start, encode, separator, end = layout
    remaining, time_slice = iter(items), TimeSlice(clock)
    parts = [start + await _in_slices(encode, next(remaining), clock)]
    size = len(parts[0])
    for item in remaining:
        if size >= PIECE_BYTES:
            yield separator.join(parts)
            parts, size = [b""], 0  # the next piece begins with a separator
        if time_slice.is_used_up():
            await time_slice.wait()
        data = encode(item) if len(item.value) <= LARGE_BYTES else await _in_slices(encode, item, clock)
        parts.append(data)
        size += len(data)
    parts[-1] += end
    yield separator.join(parts)
