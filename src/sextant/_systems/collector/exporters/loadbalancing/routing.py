"""Splits a payload by routing key."""

import os
from collections.abc import Mapping, Sequence
from typing import Any, Literal

from sextant._shared.foundation.concurrency.timeslices import with_checkpoints
from sextant._systems.collector.pdata.items import Attributes
from sextant._systems.collector.pdata.payload import MESSAGE_TYPES, Payload
from sextant._systems.collector.pdata.signal import Signal

RoutingKey = Literal["", "traceID", "service", "resource", "metric", "streamID", "attributes"]


def applies(routing: RoutingKey, signal: Signal) -> bool:
    """Whether the items of ``signal`` have this routing key. If not, they are routed by the signal's default."""
    if signal is Signal.LOGS:
        return routing not in ("metric", "streamID")
    return signal is not Signal.METRICS or routing != "traceID"


def parts(payload: Payload, routing: RoutingKey, attributes: Sequence[str]) -> Mapping[bytes, Payload]:
    """Split a payload into one payload per routing key, so that related data reaches the same backend.

    ``routing`` is the configured ``routing_key``, and ``attributes`` the configured ``routing_attributes``.
    """
    routing = routing if applies(routing, payload.signal) else ""
    found: dict[bytes, Any] = {}
    places: dict[tuple[bytes, int, int], Any] = {}
    untraced = os.urandom(16)  # records without a trace would else all go to one back end
    kind = MESSAGE_TYPES[payload.signal]
    groups, scopes, items = _FIELDS[payload.signal]
    for number, resource in enumerate(getattr(payload.message(), groups)):
        for place, scope in enumerate(getattr(resource, scopes)):
            for item in with_checkpoints(getattr(scope, items)):
                key = _key(payload.signal, routing, attributes, resource, item, untraced, scope)
                target = places.get((key, number, place))
                if target is None:
                    message = found.setdefault(key, kind())
                    target = _copy_frame(message, resource, scope, groups, scopes)
                    places[key, number, place] = target
                getattr(target, items).append(item)
    return {key: Payload.of(payload.signal, message, payload.client) for key, message in found.items()}


_FIELDS = {
    Signal.TRACES: ("resource_spans", "scope_spans", "spans"),
    Signal.METRICS: ("resource_metrics", "scope_metrics", "metrics"),
    Signal.LOGS: ("resource_logs", "scope_logs", "log_records"),
}


def _copy_frame(message: Any, resource: Any, scope: Any, groups: str, scopes: str) -> Any:
    """Copy a resource and a scope into ``message`` without their items, and return the new scope entry.

    ``groups`` and ``scopes`` are the signal's field names, such as ``resource_spans`` and ``scope_spans``.
    """
    into = getattr(message, groups).add(schema_url=resource.schema_url)
    into.resource.CopyFrom(resource.resource)
    target = getattr(into, scopes).add(schema_url=scope.schema_url)
    target.scope.CopyFrom(scope.scope)
    return target


def _key(
    signal: Signal,
    routing: RoutingKey,
    attributes: Sequence[str],
    resource: Any,
    item: Any,
    untraced: bytes,
    scope: Any,
) -> bytes:
    if signal is not Signal.METRICS and routing in ("", "traceID"):
        trace_id: bytes = item.trace_id
        return trace_id or untraced
    about = Attributes(resource.resource.attributes)
    if routing == "attributes":
        owners: list[Mapping[str, object]] = [about, Attributes(scope.scope.attributes)]
        if signal is Signal.TRACES:
            owners.append({"span.name": item.name, "span.kind": item.kind})
        if signal is not Signal.METRICS:
            owners.append(Attributes(item.attributes))
        return "".join(str(next((one[name] for one in owners if name in one), "")) for name in attributes).encode()
    if routing == "metric":
        return str(item.name).encode()
    if routing in ("resource", "streamID"):
        text = "".join(key + str(about[key]) for key in sorted(about))
        return (text + (str(item.name) if routing == "streamID" else "")).encode()
    return str(about.get("service.name", "")).encode()
