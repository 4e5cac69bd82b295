"""Self-metrics of the ``tail_sampling`` processor."""

from collections.abc import Sequence
from typing import Final

from sextant._systems.collector.component import Settings
from sextant._systems.collector.meter import Series
from sextant._systems.collector.processors.tail_sampling.trace import Decision

_PREFIX: Final = "otelcol_processor_tail_sampling_"
_AGES: Final = (5, 10, 20, 30, 60, 120, 300, 600, 1800)
_MILLISECONDS: Final = (1, 5, 10, 50, 100, 500, 1000, 5000, 10000)


class SamplerMetrics:
    """The processor's self-metrics, under otelcol's names."""

    def __init__(self, settings: Settings, policies: Sequence[str]) -> None:
        self._meter = settings.meter
        meter, name = settings.meter, settings.id.name
        self._labels = {policy: f"{name}.{policy}" if name else policy for policy in policies}
        self._by_decision: dict[str, Series] = {}
        self._by_policy: dict[str, dict[str, tuple[Series, Series, Series]]] = {policy: {} for policy in policies}
        self._arrived = meter.counter(f"{_PREFIX}new_trace_id_received", "Counts the arrival of new traces")
        self._held = meter.gauge(f"{_PREFIX}sampling_traces_on_memory", "Tracks the number of traces current on memory")
        self._forgotten = meter.counter(
            f"{_PREFIX}sampling_trace_dropped_too_early",
            "Count of traces that needed to be dropped before the configured wait time",
        )
        self._failed = meter.counter(
            f"{_PREFIX}sampling_policy_evaluation_error", "Count of sampling policy evaluation errors"
        )
        self._too_large = meter.counter(
            f"{_PREFIX}traces_dropped_too_large", "Count of traces that were dropped because they were too large"
        )
        self._latency = meter.histogram(
            f"{_PREFIX}sampling_decision_timer_latency",
            "Latency (in milliseconds) of each run of the sampling decision timer",
            "ms",
            _MILLISECONDS,
        )
        self._late = meter.histogram(
            f"{_PREFIX}sampling_late_span_age",
            "Time (in seconds) from the sampling decision was taken and the arrival of a late span",
            "s",
            _AGES,
        )
        self._removed = meter.histogram(
            f"{_PREFIX}sampling_trace_removal_age",
            "Time (in seconds) from arrival of a new trace until its removal from memory",
            "s",
            _AGES,
        )

    def arrived(self) -> None:
        self._arrived.add()

    def forgotten(self, age: float) -> None:
        self._forgotten.add()
        self._removed.record(age)

    def failed(self) -> None:
        self._failed.add()

    def too_large(self) -> None:
        self._too_large.add()

    def late(self, age: float) -> None:
        self._late.record(age)

    def early(self, span_count: int, *, is_sampled: bool) -> None:
        """Count spans that were handled at once because their trace's sampling decision was cached."""
        name, text = "early_releases_from_cache_decision", "Number of spans that a cached decision was there for"
        self._meter.counter(f"{_PREFIX}{name}", text, sampled=str(is_sampled).lower()).add(span_count)

    def ticked(self, seconds: float, held: int) -> None:
        self._latency.record(seconds * 1000)
        self._held.set(held)

    def decided(self, decision: Decision) -> None:
        name = _name(decision)
        series = self._by_decision.get(name)
        if series is None:
            text = "Global count of traces that were sampled or not by at least one policy"
            series = self._meter.counter(f"{_PREFIX}global_count_traces_sampled", text, **_attributes(decision))
            self._by_decision[name] = series
        series.value += 1

    def asked(self, policy: str, decision: Decision, seconds: float) -> None:
        """Record one evaluation of a sampling policy in the self-metrics, with its decision and duration."""
        known, name = self._by_policy[policy], _name(decision)
        if name not in known:
            known[name] = self._policy_series(self._labels[policy], decision)
        traces, executions, microseconds = known[name]
        traces.value += 1
        executions.value += 1
        microseconds.value += seconds * 1e6

    def _policy_series(self, label: str, decision: Decision) -> tuple[Series, Series, Series]:
        text = "Count of traces that were sampled or not per sampling policy"
        traces = self._meter.counter(f"{_PREFIX}count_traces_sampled", text, policy=label, **_attributes(decision))
        text = "Total number of executions of a specific sampling policy"
        executions = self._meter.counter(f"{_PREFIX}sampling_policy_execution_count", text, policy=label)
        text = "Total time spent (in microseconds) executing a specific sampling policy"
        time = self._meter.counter(f"{_PREFIX}sampling_policy_execution_time_sum", text, "µs", policy=label)
        return traces, executions, time


def _name(decision: Decision) -> str:
    return decision._value_  # an enum's own hash and ``value`` are calls in Python


def _attributes(decision: Decision) -> dict[str, str]:
    return {"sampled": str(decision is Decision.SAMPLED).lower(), "decision": decision.value}
