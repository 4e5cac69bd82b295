"""Merging and splitting of payloads. Merging concatenates bytes, and only splitting a request decodes it."""

from collections.abc import Iterator, Sequence
from typing import Any

from sextant._shared.foundation.concurrency.timeslices import checkpoint, with_checkpoints
from sextant._systems.collector.pdata.payload import NOBODY, Client, Payload
from sextant._systems.collector.pdata.shallow import POINT_FIELDS, ItemsData, PointsData
from sextant._systems.collector.pdata.signal import Signal


def merged(payloads: Sequence[Payload], client: Client = NOBODY) -> Payload:
    """Merge payloads of one signal into one payload from ``client``, keeping their request boundaries."""
    if len(payloads) == 1:
        return payloads[0] if client is NOBODY else payloads[0].with_client(client)
    parts = [part for payload in payloads for part in payload.parts]
    counts = [count for payload in payloads for count in payload.counts]
    return Payload(payloads[0].signal, parts, client, counts=counts)


def halves(payload: Payload) -> tuple[Payload, Payload]:
    """Split a payload in two at a request boundary, with half of its requests in each."""
    middle = len(payload.parts) // 2
    return tuple(  # type: ignore[return-value]
        Payload(payload.signal, payload.parts[part], payload.client, counts=payload.counts[part])
        for part in (slice(None, middle), slice(middle, None))
    )


def split_items(payload: Payload, limit: int) -> list[Payload]:
    """Return payloads with at most ``limit`` items each, in order."""
    found: list[Payload] = []
    parts: list[bytes] = []
    counts: list[int] = []

    def close() -> None:
        if parts:
            found.append(Payload(payload.signal, parts, payload.client, counts=counts))
            parts.clear()
            counts.clear()

    for part, count in zip(payload.parts, payload.counts, strict=True):
        pieces = (
            [(part, count)] if sum(counts) + count <= limit else _cut(payload.signal, part, limit, limit - sum(counts))
        )
        for piece, size in pieces:
            if sum(counts) + size > limit:
                close()
            parts.append(piece)
            counts.append(size)
    close()
    return found


def split_bytes(payload: Payload, limit: int) -> list[Payload]:
    """Return payloads of at most ``limit`` bytes each where that is possible: a single item is never cut.

    Neither are profiles, which share a dictionary.
    """
    if payload.size <= limit or payload.item_count <= 1 or payload.signal is Signal.PROFILES:
        return [payload]
    is_many = len(payload.parts) > 1
    pieces = halves(payload) if is_many else split_items(payload, (payload.item_count + 1) // 2)
    return [small for piece in pieces for small in split_bytes(piece, limit)]


def _cut(signal: Signal, part: bytes, limit: int, first: int) -> Iterator[tuple[bytes, int]]:
    """Split the encoded request ``part``, and yield each encoded piece with its item count.

    Pieces have at most ``limit`` items. If ``first`` is not 0, it is the limit for the first piece.
    """
    data = PointsData if signal is Signal.METRICS else ItemsData
    piece, size, room = data(), 0, first or limit
    for resource in data.FromString(part).resources:
        resource_shell = _shell(resource, "scopes")
        into_resource = None
        for scope in resource.scopes:
            field = "metrics" if signal is Signal.METRICS else "items"
            scope_shell = _shell(scope, field)
            into_scope = None
            for item in with_checkpoints(getattr(scope, field)):
                for fragment, weight in _fragments(signal, item, limit, room - size):
                    if size and size + weight > room:
                        yield piece.SerializeToString(), size
                        piece, size, room, into_resource, into_scope = data(), 0, limit, None, None
                    if into_resource is None:
                        into_resource = piece.resources.add()
                        into_resource.CopyFrom(resource_shell)
                        into_scope = None
                    if into_scope is None:
                        into_scope = into_resource.scopes.add()
                        into_scope.CopyFrom(scope_shell)
                    getattr(into_scope, field).append(fragment)
                    size += weight
    if size:
        yield piece.SerializeToString(), size


def _shell(message: Any, field: str) -> Any:
    """Copy a message without ``field``, preserving unknown fields."""
    shell = type(message)()
    shell.CopyFrom(message)
    shell.ClearField(field)
    return shell


def _fragments(signal: Signal, item: Any, limit: int, room: int) -> Iterator[tuple[Any, int]]:
    """Yield an item with its item count.

    A span or log record stays whole, and a metric is split by data points to fit.
    """
    if signal is not Signal.METRICS:
        yield item, 1
        return
    kind = next((kind for kind in POINT_FIELDS if item.HasField(kind)), "")
    if not kind:
        yield item, 0
        return
    points = getattr(item, kind).points
    if 0 < len(points) <= (room if room > 0 else limit):
        yield item, len(points)
        return
    shell = _shell(item, kind)
    getattr(shell, kind).CopyFrom(_shell(getattr(item, kind), "points"))
    start, end = 0, room if room > 0 else limit
    while start < len(points):
        fragment = type(item)()
        fragment.CopyFrom(shell)
        kept = getattr(fragment, kind).points
        kept.extend(points[start:end])
        checkpoint()
        yield fragment, len(kept)
        start, end = end, end + limit
