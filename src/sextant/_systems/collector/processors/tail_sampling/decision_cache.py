"""The buffer of undecided traces, and the cache of sampling decisions."""

from collections import OrderedDict
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, final

from mypy_extensions import mypyc_attr

from sextant._systems.collector.processors.tail_sampling.config import DecisionCache
from sextant._systems.collector.processors.tail_sampling.fragments import Arrival, Fragment


@final
@mypyc_attr(acyclic=True)
@dataclass(init=False, slots=True)
class PendingTrace:
    """A buffered trace, with the tick of the once-per-second timer at which its sampling decision is due."""

    due: int
    arrived_at: float
    fragments: list[Fragment] = field(default_factory=list)
    span_count: int = 0
    size: int = 0

    def __init__(
        self, due: int, arrived_at: float, fragments: list[Fragment] | None = None, span_count: int = 0, size: int = 0
    ) -> None:
        self.due = due
        self.arrived_at = arrived_at
        self.fragments = [] if fragments is None else fragments
        self.span_count = span_count
        self.size = size

    def __reduce__(self) -> tuple[Any, ...]:
        return PendingTrace, (self.due, self.arrived_at, self.fragments, self.span_count, self.size)

    def add(self, arrival: Arrival) -> None:
        self.fragments += arrival.fragments
        self.span_count += arrival.span_count
        self.size += arrival.size


class PendingTraces:
    """The buffer of undecided traces, indexed by trace ID (oldest first) and by the tick when each is due."""

    def __init__(self) -> None:
        self._traces: OrderedDict[bytes, PendingTrace] = OrderedDict()
        self._due: dict[int, dict[bytes, None]] = {}

    def __len__(self) -> int:
        return len(self._traces)

    def get(self, id_: bytes) -> PendingTrace | None:
        return self._traces.get(id_)

    def add(self, id_: bytes, trace: PendingTrace) -> None:
        self._traces[id_] = trace
        self._due.setdefault(trace.due, {})[id_] = None

    def hasten(self, id_: bytes, due: int) -> None:
        """Move a trace's decision forward to the tick ``due``, if that is earlier than scheduled."""
        trace = self._traces[id_]
        if due < trace.due:
            self._forget_tick(id_, trace.due)
            trace.due = due
            self._due.setdefault(due, {})[id_] = None

    def remove(self, id_: bytes) -> PendingTrace:
        trace = self._traces.pop(id_)
        self._forget_tick(id_, trace.due)
        return trace

    def remove_oldest(self) -> PendingTrace:
        return self.remove(next(iter(self._traces)))

    def take_due(self, tick: int) -> Iterator[tuple[bytes, PendingTrace]]:
        """Remove and yield the traces whose decision is due at ``tick``, one at a time."""
        for id_ in list(self._due.get(tick, ())):
            if id_ in self._traces:
                yield id_, self.remove(id_)

    @property
    def ticks(self) -> list[int]:
        return sorted(self._due)

    def _forget_tick(self, id_: bytes, due: int) -> None:
        ids = self._due[due]
        del ids[id_]
        if not ids:
            del self._due[due]


@final
@mypyc_attr(acyclic=True)
@dataclass(init=False, frozen=True, slots=True)
class CachedDecision:
    """A sampling decision, kept for late spans."""

    is_sampled: bool
    at: float
    is_cached: bool = False

    def __init__(self, is_sampled: bool, at: float, is_cached: bool = False) -> None:
        object.__setattr__(self, "is_sampled", is_sampled)
        object.__setattr__(self, "at", at)
        object.__setattr__(self, "is_cached", is_cached)

    def __reduce__(self) -> tuple[Any, ...]:
        return CachedDecision, (self.is_sampled, self.at, self.is_cached)


class Decisions:
    """The cache of recent sampling decisions by trace ID, for spans that arrive late.

    It keeps as many as fit in the trace buffer's spare capacity, plus those in the LRU caches.
    """

    def __init__(self, sizes: DecisionCache) -> None:
        self.recent: OrderedDict[bytes, CachedDecision] = OrderedDict()
        self._sizes = {True: sizes.sampled_cache_size, False: sizes.non_sampled_cache_size}
        self._caches: dict[bool, OrderedDict[bytes, CachedDecision]] = {True: OrderedDict(), False: OrderedDict()}

    def get(self, id_: bytes) -> CachedDecision | None:
        for cache in self._caches.values():
            if cache and id_ in cache:
                cache.move_to_end(id_)
                return cache[id_]
        return self.recent.get(id_)

    def put(self, id_: bytes, at: float, *, is_sampled: bool) -> None:
        limit = self._sizes[is_sampled]
        if limit <= 0:
            self.recent[id_] = CachedDecision(is_sampled, at)
            return
        cache = self._caches[is_sampled]
        cache[id_] = CachedDecision(is_sampled, at, is_cached=True)
        if len(cache) > limit:
            cache.popitem(last=False)
