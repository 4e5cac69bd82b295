"""kube-scheduler's metrics, with its names, labels and buckets."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.instruments import PROCESS, exponential_buckets
from sextant._systems.kubernetes.scheduler.framework import Event

_LATENCY = exponential_buckets(0.001, 2, 15)

ATTEMPTS = PROCESS.counter("scheduler_schedule_attempts_total", "Attempts to schedule pods.", "profile", "result")
ATTEMPT_SECONDS = PROCESS.histogram(
    "scheduler_scheduling_attempt_duration_seconds",
    "Time of an attempt, binding included.",
    _LATENCY,
    "profile",
    "result",
)
ALGORITHM_SECONDS = PROCESS.histogram(
    "scheduler_scheduling_algorithm_duration_seconds", "Time to choose a node.", _LATENCY
)
POINT_SECONDS = PROCESS.histogram(
    "scheduler_framework_extension_point_duration_seconds",
    "Time of all plug-ins of an extension point.",
    exponential_buckets(0.0001, 2, 12),
    "extension_point",
    "profile",
    "status",
)
POD_SECONDS = PROCESS.histogram(
    "scheduler_pod_scheduling_sli_duration_seconds",
    "Time from entering the queue to being bound.",
    exponential_buckets(0.01, 2, 20),
    "attempts",
)
POD_ATTEMPTS = PROCESS.histogram(
    "scheduler_pod_scheduling_attempts", "Attempts that a bound pod needed.", exponential_buckets(1, 2, 5)
)
PREEMPTIONS = PROCESS.counter("scheduler_preemption_attempts_total", "Searches for victims.")
VICTIMS = PROCESS.histogram("scheduler_preemption_victims", "Victims of a preemption.", exponential_buckets(1, 2, 7))
PENDING = PROCESS.gauge("scheduler_pending_pods", "Pods that wait, by queue.", "queue")
UNSCHEDULABLE = PROCESS.gauge(
    "scheduler_unschedulable_pods", "Waiting pods that a plug-in refused.", "plugin", "profile"
)
INCOMING = PROCESS.counter("scheduler_queue_incoming_pods_total", "Pods added to a queue, by cause.", "event", "queue")
CACHE_SIZE = PROCESS.gauge("scheduler_cache_size", "Nodes, pods and assumed pods in the cache.", "type")

_UPSTREAM_EVENTS: Mapping[str, str] = {
    Event.NODE: "NodeUpdate",
    Event.POD_PLACED: "AssignedPodAdd",
    Event.POD_DELETED: "AssignedPodDelete",
    Event.POD_CHANGED: "PodUpdate",
    Event.VOLUME: "PersistentVolumeUpdate",
    Event.NAMESPACE: "NamespaceUpdate",
}
_MANY_ATTEMPTS = 15


def entered(queue: str, cause: str) -> None:
    INCOMING.inc(_UPSTREAM_EVENTS.get(cause, cause), queue)


def attempted(profile: str, result: str, seconds: float) -> None:
    ATTEMPTS.inc(profile, result)
    ATTEMPT_SECONDS.observe(seconds, profile, result)


def scheduled(attempts: int, seconds: float) -> None:
    POD_ATTEMPTS.observe(attempts)
    POD_SECONDS.observe(seconds, str(attempts) if attempts < _MANY_ATTEMPTS else f"{_MANY_ATTEMPTS}+")


@contextmanager
def timed(point: str, profile: str, clock: Clock) -> Iterator[None]:
    began, status = clock.monotonic(), "Error"
    try:
        yield
        status = "Success"
    finally:
        POINT_SECONDS.observe(clock.monotonic() - began, point, profile, status)
