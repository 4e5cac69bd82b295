"""The queue's policy under a clock that is only a number."""

from dataclasses import replace

from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._systems.kubernetes.scheduler.queue import SchedulingQueue

FIT = frozenset({"NodeResourcesFit"})


def pod(name: str, priority: int = 0) -> PodInfo:
    return PodInfo("d", name, name, priority, {}, {}, {}, {}, (), ())


def test_priority_first_then_age() -> None:
    queue = SchedulingQueue()
    for index, (name, priority) in enumerate((("old", 0), ("young", 0), ("vip", 10))):
        queue.add(pod(name, priority), float(index))
    popped = [queue.pop(3.0) for _ in range(3)]
    assert [entry.pod.name for entry in popped if entry] == ["vip", "old", "young"]
    assert queue.pop(3.0) is None


def test_a_failed_pod_waits_for_an_event_that_helps_then_backs_off() -> None:
    queue = SchedulingQueue()
    queue.add(pod("a"), 0.0)
    entry = queue.pop(0.0)
    assert entry
    queue.failed(entry, FIT, 0.0)
    assert queue.pop(50.0) is None
    queue.event("pod-changed-elsewhere", 50.0)
    assert queue.pop(50.0) is None
    queue.event("pod-deleted", 50.0)
    assert queue.pop(50.0) is entry


def test_backoff_doubles_up_to_ten_seconds() -> None:
    queue = SchedulingQueue()
    queue.add(pod("a"), 0.0)
    now, pauses = 0.0, []
    for _ in range(6):
        entry = queue.pop(now)
        assert entry
        queue.failed(entry, FIT, now)
        queue.event("node", now)
        due = queue.next_due()
        assert due is not None
        pauses.append(due - now)
        assert queue.pop(due - 0.01) is None
        now = due
    assert pauses == [1, 2, 4, 8, 10, 10]


def test_an_event_during_the_cycle_is_not_lost() -> None:
    queue = SchedulingQueue()
    queue.add(pod("a"), 0.0)
    entry = queue.pop(0.0)
    assert entry
    queue.event("node", 0.0)
    queue.failed(entry, FIT, 0.0)
    assert queue.pop(1.0) is entry


def test_a_pod_deleted_in_flight_leaves_nothing_behind() -> None:
    queue = SchedulingQueue()
    queue.add(pod("a"), 0.0)
    entry = queue.pop(0.0)
    assert entry
    queue.remove("a")
    queue.failed(entry, FIT, 0.0)
    assert (len(queue), queue.in_flight_count, queue.next_due()) == (0, 0, None)


def test_leftovers_are_tried_again_after_five_minutes() -> None:
    queue = SchedulingQueue()
    queue.add(pod("a"), 0.0)
    entry = queue.pop(0.0)
    assert entry
    queue.failed(entry, FIT, 0.0)
    assert queue.pop(299.0) is None
    assert queue.pop(300.0) is entry


def test_a_changed_pod_is_tried_at_once() -> None:
    queue = SchedulingQueue()
    queue.add(pod("a"), 0.0)
    entry = queue.pop(0.0)
    assert entry
    queue.failed(entry, FIT, 0.0)
    queue.add(pod("a"), 1.0)
    assert queue.pop(1.0) is None, "an unchanged pod stays where it is"
    queue.add(pod("a", priority=5), 1.0)
    assert queue.pop(1.0) is entry


def test_a_hint_is_asked_once_for_a_template_and_only_about_its_events() -> None:
    queue, asked = SchedulingQueue(), []
    for number in range(100):
        queue.add(replace(pod(str(number)), template=b"small" if number < 3 else b"large"), 0.0)
    while entry := queue.pop(0.0):
        queue.failed(entry, FIT, 0.0)

    def hint(plugin: str, waiting: PodInfo) -> bool:
        asked.append(plugin)
        return waiting.template == b"small"

    queue.event("pod-placed", 5.0, hint)
    queue.event("pod-deleted", 5.0, hint)
    assert asked == ["NodeResourcesFit"] * 2
    assert queue.sizes() == {"active": 3, "backoff": 0, "unschedulable": 97}


def test_an_error_is_retried_without_an_event_however_often_it_happened() -> None:
    queue = SchedulingQueue()
    queue.add(pod("a"), 0.0)
    entry = queue.pop(0.0)
    assert entry
    entry.attempts = 5000
    queue.retry(entry, 0.0)
    assert queue.pop(9.0) is None
    assert queue.pop(10.0) is entry
