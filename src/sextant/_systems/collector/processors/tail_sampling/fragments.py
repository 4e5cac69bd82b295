"""Compact buffering of encoded spans by trace. Traces from one resource share its encoded form."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64, mypyc_attr
from opentelemetry.proto.trace.v1.trace_pb2 import ResourceSpans, ScopeSpans, TracesData

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._systems.collector.pdata.wire_writer import field_size, write_bytes, write_header
from sextant._systems.collector.wireplan.views import SPAN_PARENT_ID, SPAN_TRACE_ID, PayloadView

_RESOURCES: Final = 0x0A
_SPANS_A_CHECKPOINT: Final = 256
_INNER: Final = 0x12
"""The tag of both ``ResourceSpans.scope_spans`` and ``ScopeSpans.spans``."""


@final
@mypyc_attr(acyclic=True)
@dataclass(init=False, slots=True)
class Fragment:
    """The encoded spans of one trace from one resource, grouped by scope. Each span has its tag and length."""

    head: bytes
    scopes: list[tuple[bytes, list[bytes]]] = field(default_factory=list)

    def __init__(self, head: bytes, scopes: list[tuple[bytes, list[bytes]]] | None = None) -> None:
        self.head = head
        self.scopes = [] if scopes is None else scopes

    def __reduce__(self) -> tuple[Any, ...]:
        return Fragment, (self.head, self.scopes)

    def encoded(self) -> bytes:
        """Return the fragment as an encoded ``ResourceSpans`` message."""
        out = BytesWriter()
        self.write(out)
        return out.getvalue()

    def write(self, out: BytesWriter) -> None:
        out.write(self.head)
        for scope, spans in self.scopes:
            write_header(out, _INNER, _size(scope, spans))
            out.write(scope)
            for span in spans:
                out.write(span)


def _size(scope: bytes, spans: list[bytes]) -> i64:
    size: i64 = len(scope)
    for span in spans:
        size += len(span)
    return size


@final
@mypyc_attr(acyclic=True)
@dataclass(init=False, slots=True)
class Arrival:
    """The spans of one trace that arrived in one payload."""

    fragments: list[Fragment] = field(default_factory=list)
    span_count: int = 0
    size: int = 0
    has_root: bool = False

    def __init__(
        self, fragments: list[Fragment] | None = None, span_count: int = 0, size: int = 0, has_root: bool = False
    ) -> None:
        self.fragments = [] if fragments is None else fragments
        self.span_count = span_count
        self.size = size
        self.has_root = has_root

    def __reduce__(self) -> tuple[Any, ...]:
        return Arrival, (self.fragments, self.span_count, self.size, self.has_root)


@final
class _Splitter:
    """Collects spans by trace. A span belongs to the resource and the scope that were begun last."""

    def __init__(self) -> None:
        self.arrivals: dict[bytes, Arrival] = {}
        self._count: i64 = 0
        self._resource = b""
        self._scope = b""
        self._fragments: dict[bytes, Fragment] = {}
        self._spans: dict[bytes, list[bytes]] = {}

    def begin_resource(self, head: bytes) -> None:
        self._resource, self._fragments = head, {}

    def begin_scope(self, head: bytes) -> None:
        self._scope, self._spans = head, {}

    def add(self, id_: bytes, span: bytes, is_root: bool) -> None:
        self._count += 1
        if self._count % _SPANS_A_CHECKPOINT == 0:
            checkpoint()
        arrival = self.arrivals.get(id_)
        if arrival is None:
            arrival = self.arrivals[id_] = Arrival()
        spans = self._spans.get(id_)
        if spans is None:
            fragment = self._fragments.get(id_)
            if fragment is None:
                fragment = self._fragments[id_] = Fragment(self._resource)
                arrival.fragments.append(fragment)
                arrival.size += len(self._resource)
            spans = self._spans[id_] = []
            fragment.scopes.append((self._scope, spans))
            arrival.size += len(self._scope)
        spans.append(span)
        arrival.size += len(span)
        arrival.span_count += 1
        arrival.has_root = arrival.has_root or is_root


def split(message: Any) -> dict[bytes, Arrival]:
    """Group the spans of a ``TracesData`` by trace ID, in encoded form."""
    splitter = _Splitter()
    for holder in message.resource_spans:
        splitter.begin_resource(
            ResourceSpans(resource=holder.resource, schema_url=holder.schema_url).SerializeToString()
        )
        for scope in holder.scope_spans:
            splitter.begin_scope(ScopeSpans(scope=scope.scope, schema_url=scope.schema_url).SerializeToString())
            for span in scope.spans:
                out = BytesWriter()
                write_bytes(out, _INNER, span.SerializeToString())
                splitter.add(span.trace_id, out.getvalue(), not span.parent_span_id)
    return splitter.arrivals


def split_encoded(parts: Sequence[bytes]) -> dict[bytes, Arrival]:
    """Group the spans of encoded requests by trace ID, without decoding them."""
    splitter = _Splitter()
    for resource in PayloadView("traces", parts).resources():
        splitter.begin_resource(resource.shell())
        for scope in resource.children():
            splitter.begin_scope(scope.shell())
            for span in scope.children():
                splitter.add(
                    span.binary(SPAN_TRACE_ID), span.data[span.field : span.end], not span.binary(SPAN_PARENT_ID)
                )
    return splitter.arrivals


def encoded(fragments: Iterable[Fragment]) -> bytes:
    """Return fragments as one encoded ``TracesData`` message."""
    out = BytesWriter()
    for fragment in fragments:
        size: i64 = len(fragment.head)
        for scope, spans in fragment.scopes:
            size += field_size(_size(scope, spans))
        write_header(out, _RESOURCES, size)
        fragment.write(out)
    return out.getvalue()


def joined(fragments: Iterable[Fragment]) -> Any:
    """Decode fragments into one ``TracesData`` message."""
    return TracesData.FromString(encoded(fragments))
