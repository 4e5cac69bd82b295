"""The tail sampler: buffers traces, decides once per second, and applies decisions to late spans."""

import asyncio
from typing import Final

from opentelemetry.proto.trace.v1.trace_pb2 import TracesData

from sextant.foundation.component import Host
from sextant.foundation.errors import SextantError
from sextant.telemetry.component import Consumer, Level, Payload, Processor, Settings, Signal
from sextant.telemetry.ottl.errors import OttlError
from sextant.telemetry.processors.tail_sampling.config import TailSamplingConfig
from sextant.telemetry.processors.tail_sampling.decision_cache import (
    CachedDecision,
    Decisions,
    PendingTrace,
    PendingTraces,
)
from sextant.telemetry.processors.tail_sampling.fragments import Arrival, encoded, split, split_encoded
from sextant.telemetry.processors.tail_sampling.metrics import SamplerMetrics
from sextant.telemetry.processors.tail_sampling.policies import NamedPolicy, PolicyReader
from sextant.telemetry.processors.tail_sampling.trace import Decision, Trace
from sextant.telemetry.wireplan.views import is_compiled

_TICK: Final = 1.0


class TailSampler(Processor):
    """The ``tail_sampling`` processor. It forwards each sampled trace as a separate payload."""

    mutates = False

    def __init__(self, config: TailSamplingConfig, settings: Settings, next_: Consumer) -> None:
        super().__init__(next_)
        self._config = config
        self._settings = settings
        self._clock = settings.clock
        self._policies = PolicyReader(settings.clock, settings.logger).read(config.policies)
        self._drops = [policy for policy in self._policies if policy.is_drop]
        self._measurements = SamplerMetrics(settings, [policy.name for policy in self._policies])
        self._waiting = PendingTraces()
        self._decisions = Decisions(config.decision_cache)
        self._tick = 0
        self._wait = max(1, int(config.decision_wait))
        self._has_room = asyncio.Event()
        self.needs = Level.COUNT if is_compiled() else Level.FULL

    async def start(self, host: Host) -> None:
        host.spawn(self._tick_on(), name="sampling decisions")

    async def stop(self) -> None:
        """Decide on the pending traces, unless ``drop_pending_traces_on_shutdown`` is set."""
        if not self._config.drop_pending_traces_on_shutdown:
            for tick in self._waiting.ticks:
                await self._decide_due(tick)

    async def consume(self, payload: Payload) -> None:
        arrivals = split(payload.message()) if self.needs is Level.FULL else split_encoded(payload.parts)
        for id_, arrival in arrivals.items():
            decided = self._decisions.get(id_)
            if decided is None and self._waiting.get(id_) is None:
                await self._make_room()
                # another payload may have brought the trace while this one waited
                decided = self._decisions.get(id_)
            if decided is not None:
                await self._follow(decided, arrival)
            else:
                await self._take(id_, arrival)

    async def _tick_on(self) -> None:
        while True:
            await self._clock.sleep(_TICK)
            self._tick += 1
            await self._decide_due(self._tick - 1)
            self._has_room.set()

    async def _make_room(self) -> None:
        while len(self._waiting) + len(self._decisions.recent) >= self._config.num_traces:
            if self._decisions.recent:
                self._decisions.recent.popitem(last=False)
            elif self._config.block_on_overflow:
                self._has_room.clear()
                await self._has_room.wait()
            else:
                self._measurements.forgotten(self._clock.monotonic() - self._waiting.remove_oldest().arrived_at)

    async def _follow(self, decided: CachedDecision, arrival: Arrival) -> None:
        if decided.is_cached:
            self._measurements.early(arrival.span_count, is_sampled=decided.is_sampled)
        else:
            self._measurements.late(self._clock.monotonic() - decided.at)
        if decided.is_sampled:
            await self._release(encoded(arrival.fragments), arrival.span_count)

    async def _take(self, id_: bytes, arrival: Arrival) -> None:
        trace = self._waiting.get(id_)
        if trace is None:
            trace = PendingTrace(self._tick + self._wait, self._clock.monotonic())
            self._waiting.add(id_, trace)
            self._measurements.arrived()
        trace.add(arrival)
        if arrival.has_root and self._config.decision_wait_after_root_received:
            self._waiting.hasten(id_, self._tick + int(self._config.decision_wait_after_root_received))
        limit = self._config.maximum_trace_size_bytes
        if limit and trace.size > limit:
            self._measurements.too_large()
            self._waiting.remove(id_)
            self._decisions.put(id_, self._clock.monotonic(), is_sampled=False)
        elif self._config.sampling_strategy == "span-ingest":
            await self._take_at_once(id_, trace, arrival)

    async def _take_at_once(self, id_: bytes, trace: PendingTrace, arrival: Arrival) -> None:
        """Evaluate the policies on a trace's newly arrived spans, without waiting until its decision is due.

        Unless a policy samples or drops the trace, it stays buffered.
        """
        decision = self._decide(id_, encoded(arrival.fragments), trace)
        if decision is not Decision.NOT_SAMPLED:
            self._waiting.remove(id_)
            self._measurements.decided(decision)
            self._decisions.put(id_, self._clock.monotonic(), is_sampled=decision is Decision.SAMPLED)
            if decision is Decision.SAMPLED:
                await self._release(encoded(trace.fragments), trace.span_count)

    async def _decide_due(self, tick: int) -> None:
        started = self._clock.monotonic()
        for id_, trace in self._waiting.take_due(tick):
            decision, data = Decision.NOT_SAMPLED, b""
            if self._config.sampling_strategy == "trace-complete":
                data = encoded(trace.fragments)
                decision = self._decide(id_, data, trace)
            self._measurements.decided(decision)
            self._decisions.put(id_, self._clock.monotonic(), is_sampled=decision is Decision.SAMPLED)
            if decision is Decision.SAMPLED:
                await self._release(data, trace.span_count)
        self._measurements.ticked(self._clock.monotonic() - started, len(self._waiting) + len(self._decisions.recent))

    def _decide(self, id_: bytes, data: bytes, pending: PendingTrace) -> Decision:
        """Evaluate the policies on the encoded spans ``data`` of a trace.

        A drop by any policy wins; otherwise one sampling policy is enough.
        """
        trace = Trace(id_, TracesData.FromString(data), pending.span_count, pending.size)
        is_sampled = False
        for policy in self._policies:
            decision = self._ask(policy, trace)
            if decision is Decision.DROPPED:
                return decision
            is_sampled = is_sampled or decision is Decision.SAMPLED
            if is_sampled and self._config.sample_on_first_match:
                break
        return Decision.SAMPLED if is_sampled else Decision.NOT_SAMPLED

    def _ask(self, policy: NamedPolicy, trace: Trace) -> Decision | None:
        started = self._clock.monotonic()
        try:
            decision = policy.decide(trace)
        except OttlError as error:
            self._settings.logger.debug("Sampling policy error: %s: %s", policy.name, error)
            self._measurements.failed()
            return None
        self._measurements.asked(policy.name, decision, self._clock.monotonic() - started)
        return decision

    async def _release(self, data: bytes, span_count: int) -> None:
        """Forward sampled spans. Errors are only logged, as the senders were already acknowledged."""
        try:
            await self.next.consume(Payload(Signal.TRACES, (data,), counts=(span_count,)))
        except (SextantError, ExceptionGroup) as error:
            self._settings.logger.warning("Error sending spans to destination: %s", error)
