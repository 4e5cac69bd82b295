"""An operator's metrics under controller-runtime's names, and those that its author keeps with prometheus_client."""

import sys
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from types import SimpleNamespace
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.exposition import Kind, family, label_text
from sextant._shared.foundation.instruments import PROCESS, exponential_buckets
from sextant._shared.kube.client.controller.runner import Runner
from sextant._shared.wire.http.messages import Response

_WEBHOOK_REQUESTS: Final = PROCESS.counter(
    "controller_runtime_webhook_requests_total", "Requests to a webhook.", "code", "webhook"
)
_WEBHOOK_IN_FLIGHT: Final = PROCESS.gauge(
    "controller_runtime_webhook_requests_in_flight", "Requests that a webhook is serving.", "webhook"
)
_WEBHOOK_SECONDS: Final = PROCESS.histogram(
    "controller_runtime_webhook_latency_seconds", "Time of a request.", exponential_buckets(1e-4, 10, 7), "webhook"
)

_BY_CONTROLLER: Final[tuple[tuple[str, Kind, str, Callable[[Runner], float]], ...]] = (
    ("reconcile_errors_total", "counter", "Reconciles that failed.", lambda runner: runner.stats.failed),
    ("terminal_reconcile_errors_total", "counter", "Reconciles that gave up.", lambda runner: runner.stats.given_up),
    ("reconcile_panics_total", "counter", "Unexpected exceptions.", lambda runner: runner.stats.crashed),
    ("reconcile_timeouts_total", "counter", "Reconciles that timed out.", lambda runner: runner.stats.timed_out),
    ("max_concurrent_reconciles", "gauge", "Workers.", lambda runner: runner.concurrency),
    ("active_workers", "gauge", "Workers that are reconciling.", lambda runner: runner.queue.in_progress),
)


def controller_lines(runners: Mapping[str, Runner]) -> Iterator[str]:
    """Render the metrics of the controllers, which are given by name."""
    results: list[str] = []
    times: list[str] = []
    for name, runner in runners.items():
        stats = runner.stats
        counts = {"error": stats.failed, "requeue_after": stats.requeued, "success": stats.succeeded}
        for result, count in counts.items():
            results.append(f"{label_text([('controller', name), ('result', result)])} {count}")
        times += stats.seconds.values((("controller", name),))
    yield from family("controller_runtime_reconcile_total", "counter", "Reconciles that have ended.", *results)
    yield from family("controller_runtime_reconcile_time_seconds", "histogram", "Time of a reconcile.", *times)
    for suffix, kind, text, read in _BY_CONTROLLER:
        values = [f"{label_text([('controller', name)])} {read(runner)}" for name, runner in runners.items()]
        yield from family(f"controller_runtime_{suffix}", kind, text, *values)
    yield from _unfinished_work_lines(runners)


def _unfinished_work_lines(runners: Mapping[str, Runner]) -> Iterator[str]:
    ages = {
        label_text([("controller", name), ("name", name)]): runner.queue.metrics.work_ages()
        for name, runner in runners.items()
    }
    sums = [f"{labels} {sum(seconds)}" for labels, seconds in ages.items()]
    longest = [f"{labels} {max(seconds, default=0)}" for labels, seconds in ages.items()]
    yield from family("workqueue_unfinished_work_seconds", "gauge", "Time of all work in progress.", *sums)
    yield from family("workqueue_longest_running_processor_seconds", "gauge", "Time of the oldest work.", *longest)


def authors_lines(served: Sequence[str]) -> list[str]:
    """Render prometheus_client's default registry, if the program has imported that library. It may block.

    Families that the lines ``served`` have already, such as ``process_cpu_seconds_total``, are left out.
    """
    library = sys.modules.get("prometheus_client")
    if library is None:
        return []
    taken = {line.split()[2] for line in served if line.startswith("# TYPE ")}
    families = [one for one in library.REGISTRY.collect() if taken.isdisjoint(sample.name for sample in one.samples)]
    text: str = library.generate_latest(SimpleNamespace(collect=lambda: families)).decode()
    return text.split("\n")[:-1]


async def measured_webhook(path: str, answer: Awaitable[Response], clock: Clock) -> Response:
    """Await the answer of the webhook at ``path``, and count it."""
    began = clock.monotonic()
    _WEBHOOK_IN_FLIGHT.add(1, path)
    try:
        response = await answer
    finally:
        _WEBHOOK_IN_FLIGHT.add(-1, path)
        _WEBHOOK_SECONDS.observe(clock.monotonic() - began, path)
    _WEBHOOK_REQUESTS.inc(str(response.status), path)
    return response
