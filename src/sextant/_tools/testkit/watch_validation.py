"""Validates recorded watches against etcd's nine watch guarantees.

The names are those of etcd's own robustness tests:

- Ordered: events are delivered in revision order.
- Unique: no event is delivered twice on one watch.
- Atomic: all events of one revision are delivered in one batch.
- Reliable: no event between the first and the last one delivered is missing, and none is spurious.
- Resumable: a watch from revision r begins with the first event at or after r, so a broken watch can be resumed.
- Bookmarkable: a progress notification means that everything up to its revision has been delivered.
- PrevKV: an event's previous value is the key's value before that revision, and is present only if requested.
- IsCreate: an event is reported as a creation if and only if the key did not exist before.
- Filter: a watch receives only events in its key range that pass its filters.

The committed history is rebuilt from the responses to writes, which ``store_model`` replays in revision order. The
engine is queried only for revisions without a response (an expired lease, a lost connection). Revisions that were
compacted before they could be read are not checked.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import pairwise
from typing import NamedTuple

from sextant._systems.etcd.engine import Event, EventType, KeyValue, WatchBatch, WatchRequest
from sextant._tools.testkit.store_model import covers

GUARANTEES = (
    "Bookmarkable",
    "Ordered",
    "Unique",
    "Atomic",
    "Reliable",
    "Resumable",
    "PrevKV",
    "IsCreate",
    "Filter",
)


class Violation(NamedTuple):
    """A violated watch guarantee: its name and the evidence."""

    guarantee: str
    evidence: str


class GuaranteeError(AssertionError):
    """A recorded watch violates one of etcd's watch guarantees."""

    def __init__(self, violations: list[Violation]) -> None:
        shown = "\n".join(f"  {guarantee}: {evidence}" for guarantee, evidence in violations[:10])
        super().__init__(f"{len(violations)} violations, the first ones:\n{shown}")
        self.violations = violations


@dataclass(slots=True)
class Committed:
    """The committed history that watches are validated against: each known revision's events, with previous values.

    ``unordered`` holds the revisions whose events are known, but not their order within the transaction.
    """

    revisions: dict[int, list[Event]] = field(default_factory=dict)
    unordered: set[int] = field(default_factory=set)

    def between(self, first: int, last: int) -> Iterator[tuple[int, list[Event]]]:
        """Yield the known revisions from ``first`` to ``last``."""
        for revision in range(first, last + 1):
            if revision in self.revisions:
                yield revision, self.revisions[revision]


@dataclass(slots=True)
class Seen:
    """The recording of one watch: its request and all batches that it delivered.

    ``compacted`` holds, for each batch, the latest compaction requested before it arrived. ``opened_after`` is the
    latest known revision when the watch was requested, ``opened_before`` when it was open. Without a start revision,
    the watch may deliver events after the former and must deliver those after the latter.
    """

    request: WatchRequest
    opened_after: int = 0
    opened_before: int = 0
    batches: list[WatchBatch] = field(default_factory=list)
    compacted: list[int] = field(default_factory=list)

    @property
    def events(self) -> list[Event]:
        return [event for batch in self.batches for event in batch.events]

    @property
    def first_owed(self) -> int:
        return self.request.start_revision or self.opened_before + 1

    @property
    def complete_until(self) -> int:
        """Return the revision up to which the watch must already have delivered everything."""
        return max((_reach(batch) for batch in self.batches), default=0)


def validate(committed: Committed, seen: Seen) -> list[Violation]:
    """Check one recorded watch against the committed history, and return the violated guarantees."""
    return [Violation(name, evidence) for name in GUARANTEES for evidence in _CHECKS[name](committed, seen)]


def validate_all(committed: Committed, watches: Iterable[Seen]) -> None:
    """Check every recorded watch against the committed history.

    Raises:
        GuaranteeError: a guarantee is violated; the message lists all violations.

    """
    violations = [violation for seen in watches for violation in validate(committed, seen)]
    if violations:
        raise GuaranteeError(violations)


def _reach(batch: WatchBatch) -> int:
    return batch.events[-1].kv.mod_revision if batch.events else batch.revision


def _brief(event: Event) -> str:
    return f"{event.type.name} {event.kv.key!r} at revision {event.kv.mod_revision}"


def _bookmarkable(_: Committed, seen: Seen) -> Iterator[str]:
    bookmark = 0
    for batch in seen.batches:
        for event in batch.events:
            if event.kv.mod_revision <= bookmark:
                yield f"{_brief(event)} came after a progress notification of {bookmark}"
            if event.kv.mod_revision > batch.revision:
                yield f"{_brief(event)} came in a batch that says revision {batch.revision}"
        if not batch.events:
            if batch.revision < bookmark:
                yield f"progress went back from {bookmark} to {batch.revision}"
            bookmark = max(bookmark, batch.revision)


def _ordered(_: Committed, seen: Seen) -> Iterator[str]:
    for former, latter in pairwise(seen.events):
        if latter.kv.mod_revision < former.kv.mod_revision:
            yield f"{_brief(latter)} came after {_brief(former)}"


def _unique(_: Committed, seen: Seen) -> Iterator[str]:
    times = Counter((event.kv.mod_revision, event.kv.key) for event in seen.events)
    for (revision, key), count in times.items():
        if count > 1:
            yield f"{key!r} at revision {revision} came {count} times"


def _atomic(_: Committed, seen: Seen) -> Iterator[str]:
    told: dict[int, int] = {}
    for number, batch in enumerate(seen.batches):
        for event in batch.events:
            if told.setdefault(event.kv.mod_revision, number) != number:
                yield f"{_brief(event)} came apart from the rest of its revision"


def _reliable(committed: Committed, seen: Seen) -> Iterator[str]:
    told: dict[int, list[Event]] = {}
    for event in seen.events:
        told.setdefault(event.kv.mod_revision, []).append(event)
    for revision, events in committed.between(min(told, default=1), seen.complete_until):
        found = told.get(revision, [])
        expected = [event for event in events if _wants(seen.request, event)]
        if not found and revision < _first_seen(seen):
            continue  # what is missing at the start is Resumable's matter
        if not _same(expected, found, is_ordered=revision not in committed.unordered):
            yield f"revision {revision} was told as {_texts(found)}, committed was {_texts(expected)}"


def _resumable(committed: Committed, seen: Seen) -> Iterator[str]:
    earliest = seen.request.start_revision or seen.opened_after + 1
    for event in seen.events:
        if event.kv.mod_revision < earliest:
            yield f"{_brief(event)} came on a watch from {earliest} on"
    until = min(_first_seen(seen) - 1, seen.complete_until)
    for revision, events in committed.between(seen.first_owed, until):
        missing = [event for event in events if _wants(seen.request, event)]
        if missing:
            yield f"a watch from {seen.first_owed} on was not told of revision {revision}: {_texts(missing)}"


def _prev_kv(committed: Committed, seen: Seen) -> Iterator[str]:
    for batch, compacted in zip(seen.batches, seen.compacted, strict=True):
        for event in batch.events:
            if not seen.request.prev_kv:
                if event.prev_kv is not None:
                    yield f"{_brief(event)} came with a previous value that nobody asked for"
                continue
            original = _original(committed, event)
            is_compacted = event.kv.mod_revision <= compacted
            if original is None or original.prev_kv == event.prev_kv or (is_compacted and event.prev_kv is None):
                continue
            yield f"{_brief(event)} came with the previous value {event.prev_kv}, it was {original.prev_kv}"


def _is_create(committed: Committed, seen: Seen) -> Iterator[str]:
    for event in seen.events:
        if event.type is not EventType.PUT:
            continue
        is_create = event.kv.create_revision == event.kv.mod_revision
        original = _original(committed, event)
        existed = not is_create if original is None else original.prev_kv is not None
        if is_create == existed or is_create != (event.kv.version == 1):
            yield f"{_brief(event)} of version {event.kv.version} says it was created at {event.kv.create_revision}"


def _filter(_: Committed, seen: Seen) -> Iterator[str]:
    for event in seen.events:
        if not _wants(seen.request, event):
            yield f"{_brief(event)} came on a watch that asked for {seen.request}"


_CHECKS: dict[str, Callable[[Committed, Seen], Iterator[str]]] = {
    "Bookmarkable": _bookmarkable,
    "Ordered": _ordered,
    "Unique": _unique,
    "Atomic": _atomic,
    "Reliable": _reliable,
    "Resumable": _resumable,
    "PrevKV": _prev_kv,
    "IsCreate": _is_create,
    "Filter": _filter,
}


def _wants(request: WatchRequest, event: Event) -> bool:
    is_unwanted = request.no_put if event.type is EventType.PUT else request.no_delete
    return not is_unwanted and covers(request.key, request.range_end, event.kv.key)


def _first_seen(seen: Seen) -> int:
    return min((event.kv.mod_revision for event in seen.events), default=seen.complete_until + 1)


def _original(committed: Committed, event: Event) -> Event | None:
    events = committed.revisions.get(event.kv.mod_revision, ())
    return next((one for one in events if one.kv.key == event.kv.key), None)


def _same(expected: list[Event], found: list[Event], *, is_ordered: bool) -> bool:
    left, right = ([(event.type.value, event.kv) for event in events] for events in (expected, found))
    return left == right if is_ordered else sorted(left, key=_by_key) == sorted(right, key=_by_key)


def _by_key(change: tuple[int, KeyValue]) -> bytes:
    return change[1].key


def _texts(events: list[Event]) -> str:
    return "[" + ", ".join(f"{event.type.name} {event.kv.key!r}={event.kv.value[:20]!r}" for event in events) + "]"
