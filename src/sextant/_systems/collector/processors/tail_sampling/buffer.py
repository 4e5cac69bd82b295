"""The state of the tail sampler: buffered traces, and the decisions on them. It never waits, and sends nothing."""

from collections.abc import Iterator

from sextant._systems.collector.component import Payload, Settings, Signal
from sextant._systems.collector.ottl.errors import OttlError
from sextant._systems.collector.processors.tail_sampling.config import TailSamplingConfig
from sextant._systems.collector.processors.tail_sampling.decision_cache import Decisions, PendingTrace, PendingTraces
from sextant._systems.collector.processors.tail_sampling.fragments import Arrival, Fragment, encoded
from sextant._systems.collector.processors.tail_sampling.metrics import SamplerMetrics
from sextant._systems.collector.processors.tail_sampling.policies import NamedPolicy, PolicyReader
from sextant._systems.collector.processors.tail_sampling.trace import Decision, EncodedTrace


def _payload(fragments: list[Fragment], span_count: int) -> Payload:
    return Payload(Signal.TRACES, (encoded(fragments),), counts=(span_count,))


class TraceBuffer:
    """Buffers traces until their decision is due, and returns those to forward. ``tick`` counts seconds."""

    def __init__(self, config: TailSamplingConfig, settings: Settings) -> None:
        self.tick = 0
        self.waiting = PendingTraces()
        self._decisions = Decisions(config.decision_cache)
        self._policies = PolicyReader(settings.clock, settings.logger).read(config.policies)
        self._measurements = SamplerMetrics(settings, [policy.name for policy in self._policies])
        self._logger = settings.logger
        self._monotonic = settings.clock.monotonic
        self._capacity = config.num_traces
        self._blocks = config.block_on_overflow
        self._wait = max(1, int(config.decision_wait))
        self._wait_after_root = config.decision_wait_after_root_received
        self._largest = config.maximum_trace_size_bytes
        self._is_at_ingest = config.sampling_strategy == "span-ingest"
        self._stops_at_match = config.sample_on_first_match

    def _now(self) -> float:
        monotonic = self._monotonic
        return monotonic()

    def admits(self, id_: bytes) -> bool:
        """Make room for a trace if it is new. False means that the sender has to wait for the next decisions."""
        recent = self._decisions.recent
        while len(self.waiting) + len(recent) >= self._capacity:
            if self._decisions.get(id_) is not None or self.waiting.get(id_) is not None:
                break
            if recent:
                recent.popitem(last=False)
            elif self._blocks:
                return False
            else:
                self._measurements.forgotten(self._now() - self.waiting.remove_oldest().arrived_at)
        return True

    def take(self, id_: bytes, arrival: Arrival) -> Payload | None:
        """Buffer the spans of an admitted trace or, if it has been decided, follow that decision."""
        decided = self._decisions.get(id_)
        if decided is None:
            return self._add(id_, arrival)
        if decided.is_cached:
            self._measurements.early(arrival.span_count, is_sampled=decided.is_sampled)
        else:
            self._measurements.late(self._now() - decided.at)
        return _payload(arrival.fragments, arrival.span_count) if decided.is_sampled else None

    def _add(self, id_: bytes, arrival: Arrival) -> Payload | None:
        trace = self.waiting.get(id_)
        if trace is None:
            trace = PendingTrace(self.tick + self._wait, self._now())
            self.waiting.add(id_, trace)
            self._measurements.arrived()
        trace.add(arrival)
        if arrival.has_root and self._wait_after_root:
            self.waiting.hasten(id_, self.tick + int(self._wait_after_root))
        if self._largest and trace.size > self._largest:
            self._measurements.too_large()
            self.waiting.remove(id_)
            self._decisions.put(id_, self._now(), is_sampled=False)
        elif self._is_at_ingest:
            # Only the new spans are evaluated. Unless a policy samples or drops the trace, it stays buffered.
            decision = self._decide(EncodedTrace(id_, arrival.fragments, trace.span_count, trace.size))
            if decision is not Decision.NOT_SAMPLED:
                return self._conclude(id_, self.waiting.remove(id_), decision)
        return None

    def decide_due(self, tick: int) -> Iterator[Payload]:
        """Decide on the traces that are due at ``tick``, and yield the sampled ones, one at a time."""
        for sampled in self.decide_each(tick):
            if sampled is not None:
                yield sampled

    def decide_each(self, tick: int) -> Iterator[Payload | None]:
        """Like ``decide_due``, but yield None for each trace that is not sampled."""
        started = self._now()
        for id_, trace in self.waiting.take_due(tick):
            decision = Decision.NOT_SAMPLED
            if not self._is_at_ingest:
                decision = self._decide(EncodedTrace(id_, trace.fragments, trace.span_count, trace.size))
            yield self._conclude(id_, trace, decision)
        self._measurements.ticked(self._now() - started, len(self.waiting) + len(self._decisions.recent))

    def _conclude(self, id_: bytes, trace: PendingTrace, decision: Decision) -> Payload | None:
        is_sampled = decision is Decision.SAMPLED
        self._measurements.decided(decision)
        self._decisions.put(id_, self._now(), is_sampled=is_sampled)
        return _payload(trace.fragments, trace.span_count) if is_sampled else None

    def _decide(self, trace: EncodedTrace) -> Decision:
        """Evaluate the policies. A drop by any policy wins; otherwise one sampling policy is enough."""
        is_sampled = False
        for policy in self._policies:
            decision = self._ask(policy, trace)
            if decision is Decision.DROPPED:
                return Decision.DROPPED
            is_sampled = is_sampled or decision is Decision.SAMPLED
            if is_sampled and self._stops_at_match:
                break
        return Decision.SAMPLED if is_sampled else Decision.NOT_SAMPLED

    def _ask(self, policy: NamedPolicy, trace: EncodedTrace) -> Decision | None:
        started = self._now()
        try:
            decision = policy.decide(trace)
        except OttlError as error:
            self._logger.debug("Sampling policy error: %s: %s", policy.name, error)
            self._measurements.failed()
            return None
        except Exception:
            self._logger.exception("Sampling policy %s failed unexpectedly on a trace", policy.name)
            self._measurements.failed()
            return None
        self._measurements.asked(policy.name, decision, self._now() - started)
        return decision
