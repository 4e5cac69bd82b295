"""Compact buffering of encoded spans by trace. Traces from one resource share its encoded form."""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, Final

from opentelemetry.proto.trace.v1.trace_pb2 import ResourceSpans, ScopeSpans, TracesData

from sextant.wire.proto.codec import length_delimited

_INNER: Final = 2
"""The protobuf field number of both ``ResourceSpans.scope_spans`` and ``ScopeSpans.spans``."""


@dataclass(slots=True)
class Fragment:
    """The encoded spans of one trace from one resource, grouped by scope."""

    head: bytes
    scopes: list[tuple[bytes, list[bytes]]] = field(default_factory=list)

    def encoded(self) -> bytes:
        """Return the fragment as an encoded ``ResourceSpans`` message."""
        return self.head + b"".join(_field(_INNER, scope + b"".join(spans)) for scope, spans in self.scopes)


@dataclass(slots=True)
class Arrival:
    """The spans of one trace that arrived in one payload."""

    fragments: list[Fragment] = field(default_factory=list)
    span_count: int = 0
    size: int = 0
    has_root: bool = False


def split(message: Any) -> dict[bytes, Arrival]:
    """Group the spans of a ``TracesData`` by trace ID, in encoded form."""
    arrivals: defaultdict[bytes, Arrival] = defaultdict(Arrival)
    for holder in message.resource_spans:
        head = ResourceSpans(resource=holder.resource, schema_url=holder.schema_url).SerializeToString()
        fragments: dict[bytes, Fragment] = {}
        for scope in holder.scope_spans:
            scope_head = ScopeSpans(scope=scope.scope, schema_url=scope.schema_url).SerializeToString()
            lists: dict[bytes, list[bytes]] = {}
            for span in scope.spans:
                id_ = span.trace_id
                arrival = arrivals[id_]
                if id_ not in fragments:
                    fragments[id_] = Fragment(head)
                    arrival.fragments.append(fragments[id_])
                    arrival.size += len(head)
                if id_ not in lists:
                    lists[id_] = []
                    fragments[id_].scopes.append((scope_head, lists[id_]))
                    arrival.size += len(scope_head)
                data = _field(_INNER, span.SerializeToString())
                lists[id_].append(data)
                arrival.size += len(data)
                arrival.span_count += 1
                arrival.has_root = arrival.has_root or not span.parent_span_id
    return dict(arrivals)


def joined(fragments: Iterable[Fragment]) -> Any:
    """Decode fragments into one ``TracesData`` message."""
    return TracesData.FromString(b"".join(_field(1, fragment.encoded()) for fragment in fragments))


def _field(number: int, data: bytes) -> bytes:
    return length_delimited(bytes([number << 3 | 2]), data)
