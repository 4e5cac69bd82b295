"""Span self time: the part of a span's duration during which no child was running."""

from collections import defaultdict
from typing import Any

from sextant._shared.foundation.concurrency.timeslices import with_checkpoints


def self_times(message: Any) -> dict[bytes, int]:
    """Return self times in nanoseconds by span ID. Traces with missing intermediate spans are skipped."""
    traces: defaultdict[bytes, list[Any]] = defaultdict(list)
    for holder in message.resource_spans:
        for scope in holder.scope_spans:
            for span in with_checkpoints(scope.spans):
                if any(span.trace_id):
                    traces[span.trace_id].append(span)
    found: dict[bytes, int] = {}
    for spans in with_checkpoints(traces.values()):
        found |= _of_trace([span for span in spans if any(span.span_id)])
    return found


def _of_trace(spans: list[Any]) -> dict[bytes, int]:
    by_id = {span.span_id: span for span in spans}
    has_root = any(not any(span.parent_span_id) for span in spans)
    is_incomplete = any(any(span.parent_span_id) and span.parent_span_id not in by_id for span in spans)
    if len(by_id) != len(spans) or (has_root and is_incomplete):
        return {}
    children: defaultdict[bytes, list[Any]] = defaultdict(list)
    for span in spans:
        children[span.parent_span_id].append(span)
    return {
        id_: span.end_time_unix_nano - span.start_time_unix_nano - _covered(span, children[id_])
        for id_, span in by_id.items()
        if span.end_time_unix_nano >= span.start_time_unix_nano
    }


def _covered(span: Any, children: list[Any]) -> int:
    total, reached = 0, span.start_time_unix_nano
    for child in sorted(children, key=lambda child: child.start_time_unix_nano):
        start = max(child.start_time_unix_nano, reached)
        end = min(child.end_time_unix_nano, span.end_time_unix_nano)
        if end > start:
            total += end - start
            reached = end
    return total
