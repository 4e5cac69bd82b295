"""The scheduling queue. It does no I/O, and the caller passes the time.

Active pods are ordered by priority, then age. An unschedulable pod waits for a relevant cluster event, then backs off
for 1 s, doubling up to 10 s. After five minutes it is retried regardless. Events that arrive while a pod is in flight
are replayed if it fails, so no wake-up is lost.
"""

import heapq
import itertools
from collections import Counter, OrderedDict
from collections.abc import Callable, Collection, Hashable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from sextant._systems.kubernetes.scheduler.framework import Event
from sextant._systems.kubernetes.scheduler.plugins import BUILT_IN
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo

INITIAL_BACKOFF_SECONDS = 1.0
MAX_BACKOFF_SECONDS = 10.0
LEFTOVER_SECONDS = 300.0

type EventsByPlugin = Mapping[str, frozenset[str]]
type Hint = Callable[[str, PodInfo], bool]
"""A queueing hint: given a plug-in's name and a pod, whether the event warrants a retry."""

HELPFUL_EVENTS: dict[str, frozenset[str]] = {plugin.name: frozenset(plugin.events) for plugin in BUILT_IN}
ANY_EVENT: frozenset[str] = frozenset(Event)
ALWAYS = frozenset({Event.POD_CHANGED, Event.BINDING_FAILED})


class BackoffPolicy(NamedTuple):
    initial: float = INITIAL_BACKOFF_SECONDS
    maximum: float = MAX_BACKOFF_SECONDS
    free_attempts: int = 0
    """The number of failed attempts up to which a relevant event requeues a pod without backoff."""


DEFAULT_BACKOFF = BackoffPolicy()


@dataclass(slots=True)
class QueuedPod:
    pod: PodInfo
    added: float
    attempts: int = 0
    failed_at: float = 0.0
    rejected_by: frozenset[str] = frozenset()
    missed: set[str] = field(default_factory=set)

    def backoff_end(self, policy: BackoffPolicy = DEFAULT_BACKOFF) -> float:
        doublings = min(max(self.attempts - 1, 0), 62)
        return self.failed_at + min(policy.initial * 2.0**doublings, policy.maximum)

    def is_helped_by(self, event: str, events: EventsByPlugin = HELPFUL_EVENTS, hint: Hint | None = None) -> bool:
        """Whether a cluster event may make this pod schedulable, according to the plug-ins that rejected it.

        ``events`` maps each plug-in to the events that it registered for; one that is not listed is interested in all.
        ``hint`` is an optional queueing hint that must also agree.
        """
        if not self.rejected_by or event in ALWAYS:
            return True
        return any(
            event in events.get(plugin, ANY_EVENT) and (hint is None or hint(plugin, self.pod))
            for plugin in self.rejected_by
        )

    @property
    def likeness(self) -> Hashable:
        """Return a key shared by pods that get the same queueing hints."""
        return self.pod.template or self.pod.uid, self.pod.claims


class _Heap:
    """A priority heap of queued pods with lazy deletion: removed entries are skipped when they reach the top."""

    def __init__(self) -> None:
        self._order = itertools.count()
        self._entries: list[tuple[tuple[float, ...], int, QueuedPod]] = []
        self._tickets: dict[str, int] = {}

    def __len__(self) -> int:
        return len(self._tickets)

    def __contains__(self, uid: str) -> bool:
        return uid in self._tickets

    def push(self, queued: QueuedPod, *key: float) -> None:
        ticket = self._tickets[queued.pod.uid] = next(self._order)
        heapq.heappush(self._entries, (key, ticket, queued))

    def discard(self, uid: str) -> None:
        self._tickets.pop(uid, None)

    def first(self) -> QueuedPod | None:
        while self._entries:
            _, ticket, queued = self._entries[0]
            if self._tickets.get(queued.pod.uid) == ticket:
                return queued
            heapq.heappop(self._entries)
        return None


class SchedulingQueue:
    """The scheduling queue. A pod is either active, backing off, unschedulable, in flight or being bound.

    ``entered(queue, cause)`` is called on every move into one of the first three states.
    """

    def __init__(
        self,
        events: EventsByPlugin = HELPFUL_EVENTS,
        backoff: BackoffPolicy = DEFAULT_BACKOFF,
        entered: Callable[[str, str], None] = lambda _queue, _cause: None,
    ) -> None:
        self._events, self._policy, self._entered = events, backoff, entered
        self._active, self._backoff = _Heap(), _Heap()
        self._unschedulable: OrderedDict[str, QueuedPod] = OrderedDict()
        self._refused: dict[frozenset[str], dict[Hashable, dict[str, QueuedPod]]] = {}
        """The unschedulable pods, by rejecting plug-ins, hint key and UID."""
        self._in_flight: dict[str, QueuedPod] = {}
        self._known: dict[str, QueuedPod] = {}
        self._groups: dict[str, dict[str, QueuedPod]] = {}
        self.refusals: Counter[tuple[str, str]] = Counter()
        """The number of unschedulable pods, by rejecting plug-in and profile."""

    def __len__(self) -> int:
        return len(self._known)

    def __contains__(self, uid: str) -> bool:
        return uid in self._known

    @property
    def in_flight_count(self) -> int:
        return len(self._in_flight)

    def sizes(self) -> dict[str, int]:
        return {"active": len(self._active), "backoff": len(self._backoff), "unschedulable": len(self._unschedulable)}

    def members(self, group: str) -> Collection[QueuedPod]:
        """The pods of a PodGroup that have no node yet."""
        return self._groups.get(group, {}).values()

    def group_of(self, uid: str) -> str:
        """Return the key of the PodGroup in which the pod is still unplaced, or ""."""
        queued = self._known.get(uid)
        return queued.pod.group if queued and uid in self._groups.get(queued.pod.group, ()) else ""

    def add(self, pod: PodInfo, now: float) -> None:
        """Add a new pod or update a known one."""
        known = self._known.get(pod.uid)
        if known is None:
            self._known[pod.uid] = queued = QueuedPod(pod, now)
            self._join_group(queued)
            self._activate(queued, "UnschedulablePodAdd")
        elif known.pod != pod:
            if pod.uid in self._unschedulable:
                self._activate(known, Event.POD_CHANGED)
            known.pod = pod
            known.missed.add(Event.POD_CHANGED)

    def remove(self, uid: str) -> None:
        """Remove a pod that was bound or deleted."""
        if queued := self._known.pop(uid, None):
            self.done(queued)

    def pop(self, now: float) -> QueuedPod | None:
        """The next pod to schedule, or None when nothing is due."""
        self.flush(now)
        if queued := self._active.first():
            self.take(queued)
        return queued

    def take(self, queued: QueuedPod) -> None:
        """Move a pod from whichever sub-queue holds it to the in-flight state, and count a scheduling attempt."""
        if queued.pod.uid not in self._in_flight:
            self._leave(queued)
            queued.attempts += 1
            queued.missed.clear()
            self._in_flight[queued.pod.uid] = queued

    def done(self, queued: QueuedPod) -> None:
        """Mark a pod as placed. It is tracked until it is seen bound, so that a failed binding can requeue it."""
        self._leave(queued)
        _discard(self._groups, queued.pod.group, queued.pod.uid)

    def failed(self, queued: QueuedPod, rejected_by: frozenset[str], now: float) -> None:
        """Requeue a pod that the plug-ins ``rejected_by`` found unschedulable.

        It goes to the backoff queue if a relevant cluster event arrived during the attempt, and otherwise waits for
        one.
        """
        if not self._returns(queued, rejected_by, now):
            return
        if any(queued.is_helped_by(event, self._events) for event in queued.missed):
            self._back_off(queued, "ScheduleAttemptFailure")
            return
        self._unschedulable[queued.pod.uid] = queued
        self._refused.setdefault(rejected_by, {}).setdefault(queued.likeness, {})[queued.pod.uid] = queued
        self.refusals.update((plugin, queued.pod.scheduler) for plugin in rejected_by)
        self._entered("unschedulable", "ScheduleAttemptFailure")

    def retry(self, queued: QueuedPod, now: float) -> None:
        """Requeue a pod with backoff after an error, which no cluster event would resolve."""
        if self._returns(queued, frozenset(), now):
            self._back_off(queued, "ScheduleAttemptFailure")

    def wake(self, uid: str, cause: str) -> None:
        """Move one unschedulable pod to the backoff queue. An in-flight pod is retried if its attempt fails."""
        if queued := self._unschedulable.get(uid):
            self._back_off(queued, cause)
        elif queued := self._in_flight.get(uid):
            queued.missed.add(Event.POD_CHANGED)

    def hurry(self, uid: str, cause: str) -> None:
        """Retry one waiting pod without backoff. An in-flight pod is retried if its attempt fails."""
        if uid in self._unschedulable or uid in self._backoff:
            self._activate(self._known[uid], cause)
        else:
            self.wake(uid, cause)

    def event(self, name: str, now: float, hint: Hint | None = None) -> None:
        """Handle a cluster event by requeuing the pods it may help. ``hint`` is called once for equivalent pods."""
        for queued in self._in_flight.values():
            queued.missed.add(name)
        helped: list[QueuedPod] = []
        for kinds in self._refused.values():
            for alike in kinds.values():
                one = next(iter(alike.values()))
                if not one.is_helped_by(name, self._events):
                    break
                if one.is_helped_by(name, self._events, hint):
                    helped += alike.values()
        for queued in helped:
            self._back_off(queued, name)
        self.flush(now)

    def flush(self, now: float) -> None:
        """Requeue pods whose backoff has expired, and those that have been unschedulable for five minutes."""
        while (queued := self._backoff.first()) and queued.backoff_end(self._policy) <= now:
            self._activate(queued, "BackoffComplete")
        while (queued := self._oldest_refused()) and queued.failed_at + LEFTOVER_SECONDS <= now:
            self._activate(queued, "UnschedulableTimeout")

    def next_due(self) -> float | None:
        """Return the earliest time at which ``pop`` may return a pod without a new event, or None if never."""
        times = [0.0] if self._active else []
        if queued := self._backoff.first():
            times.append(queued.backoff_end(self._policy))
        if queued := self._oldest_refused():
            times.append(queued.failed_at + LEFTOVER_SECONDS)
        return min(times, default=None)

    def next_hopeful_attempt(self) -> float | None:
        """Return the first end of a backoff among the pods that an event may have helped, unlike those with errors."""
        waiting = (queued for uid, queued in self._known.items() if queued.rejected_by and uid in self._backoff)
        return min((queued.backoff_end(self._policy) for queued in waiting), default=None)

    def _oldest_refused(self) -> QueuedPod | None:
        return next(iter(self._unschedulable.values()), None)

    def _returns(self, queued: QueuedPod, rejected_by: frozenset[str], now: float) -> bool:
        """Record a pod's failed scheduling attempt, with the plug-ins that rejected it, before it is requeued.

        Returns False if the pod was removed from the queue during the attempt.
        """
        if self._known.get(queued.pod.uid) is not queued:
            return False
        self._leave(queued)
        self._join_group(queued)
        queued.rejected_by, queued.failed_at = rejected_by, now
        return True

    def _join_group(self, queued: QueuedPod) -> None:
        if queued.pod.group:
            self._groups.setdefault(queued.pod.group, {})[queued.pod.uid] = queued

    def _leave(self, queued: QueuedPod) -> None:
        uid = queued.pod.uid
        self._active.discard(uid)
        self._backoff.discard(uid)
        self._in_flight.pop(uid, None)
        if self._unschedulable.pop(uid, None):
            _discard(self._refused[queued.rejected_by], queued.likeness, uid)
            self.refusals.subtract((plugin, queued.pod.scheduler) for plugin in queued.rejected_by)

    def _activate(self, queued: QueuedPod, cause: str) -> None:
        self._leave(queued)
        self._active.push(queued, -queued.pod.priority, max(queued.added, queued.failed_at))
        self._entered("active", cause)

    def _back_off(self, queued: QueuedPod, cause: str) -> None:
        if queued.rejected_by and queued.attempts <= self._policy.free_attempts:
            self._activate(queued, cause)
            return
        self._leave(queued)
        self._backoff.push(queued, queued.backoff_end(self._policy))
        self._entered("backoff", cause)


def _discard(table: dict[Any, dict[str, QueuedPod]], key: Hashable, uid: str) -> None:
    if key in table:
        table[key].pop(uid, None)
        if not table[key]:
            del table[key]
