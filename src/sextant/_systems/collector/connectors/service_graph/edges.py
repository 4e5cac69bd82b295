"""The store of incomplete service graph edges, which wait for their other span until they expire."""

from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field

type EdgeKey = tuple[bytes, ...]
"""The key that pairs the two spans of an edge: the client span's trace ID and span ID.

For a messaging consumer, it is the consumer span's IDs followed by the producer span's.
"""


class FullError(Exception):
    """The edge store is full, so a new edge cannot be added."""


@dataclass(slots=True)
class Edge:
    """A service graph edge: one call from a client to a server."""

    key: EdgeKey
    expires_at: float
    connection: str = ""
    client: str = ""
    server: str = ""
    client_seconds: float = 0.0
    server_seconds: float = 0.0
    is_failed: bool = False
    is_matched: bool = False
    virtual: str = ""
    dimensions: dict[str, str] = field(default_factory=dict)
    peer: dict[str, str] = field(default_factory=dict)

    @property
    def is_complete(self) -> bool:
        return bool(self.client and self.server)

    @property
    def producer(self) -> EdgeKey | None:
        """For a messaging consumer's edge, the key of the producer's edge; otherwise None."""
        return self.key[2:] or None

    def take_client(self, other: Edge) -> None:
        """Copy the client side of the call from ``other``, the edge of the messaging producer."""
        self.client, self.client_seconds, self.connection = other.client, other.client_seconds, other.connection
        self.is_failed = self.is_failed or other.is_failed
        self.dimensions |= other.dimensions
        self.peer |= other.peer
        other.is_matched = True


class EdgeStore:
    """A bounded store of incomplete edges, each of which expires after ``ttl`` seconds."""

    def __init__(
        self, limit: int, ttl: float, on_complete: Callable[[Edge], None], on_expire: Callable[[Edge], None]
    ) -> None:
        self._limit = limit
        self._ttl = ttl
        self._on_complete = on_complete
        self._on_expire = on_expire
        self._edges: OrderedDict[EdgeKey, Edge] = OrderedDict()  # a dict is slow to find its oldest after deletions
        self._waiting: dict[EdgeKey, dict[EdgeKey, None]] = {}

    @property
    def size(self) -> int:
        return len(self._edges)

    def put(self, key: EdgeKey, update: Callable[[Edge], None], now: float) -> bool:
        """Call ``update`` on the edge with this key, creating the edge if needed. Return whether it is new.

        Raises:
            FullError: the edge is new and the store is full.

        """
        known = self._edges.get(key)
        edge = known or Edge(key, now + self._ttl)
        update(edge)
        producer_key = edge.producer
        if producer_key is not None and (producer := self._edges.get(producer_key)):
            edge.take_client(producer)
        if edge.is_complete:
            self._edges.pop(key, None)
            self._on_complete(edge)
            return known is None
        for consumer in self._waiting.pop(key, ()):
            other = self._edges.pop(consumer, None)
            if other is not None:
                other.take_client(edge)
                self._on_complete(other)
        if known is not None:
            return False
        if len(self._edges) >= self._limit:
            self.expire(now, limit=1)
            if len(self._edges) >= self._limit:
                raise FullError
        self._edges[key] = edge
        if producer_key is not None:
            self._waiting.setdefault(producer_key, {})[key] = None
        return True

    def expire(self, now: float, limit: int | None = None) -> None:
        """Evict the edges whose TTL has passed, at most ``limit`` of them."""
        while self._edges and limit != 0:
            edge = next(iter(self._edges.values()))
            if edge.expires_at >= now:
                return
            del self._edges[edge.key]
            if edge.producer is not None:
                waiting = self._waiting.get(edge.producer, {})
                waiting.pop(edge.key, None)
                if not waiting:
                    self._waiting.pop(edge.producer, None)
            self._on_expire(edge)
            limit = None if limit is None else limit - 1
