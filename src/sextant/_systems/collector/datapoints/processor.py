"""The base classes of the processors of metrics, without and with a table of streams."""

from collections.abc import Callable
from functools import partial

from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._systems.collector.component import Consumer, Level, Payload, Processor, Settings
from sextant._systems.collector.datapoints.tracker import Tracker
from sextant._systems.collector.isolation import Faults
from sextant._systems.collector.slicing import Sliced
from sextant._systems.collector.wireplan.nodes import ITEM
from sextant._systems.collector.wireplan.processor import PlannedProcessor, edited_view
from sextant._systems.collector.wireplan.steps import Drop, Step, run_steps


class EncodedProcessor(PlannedProcessor):
    """A processor without state that runs the same ``steps`` with either engine."""

    needs = Level.COUNT

    def __init__(self, next_: Consumer, steps: list[Step]) -> None:
        super().__init__(next_)
        self.steps = self._plan = steps

    def plan(self) -> list[Step]:
        return self._plan

    def process_decoded(self, payload: Payload) -> Payload | None:
        return self._run(self._plan, payload)


class StreamProcessor(Processor, Sliced):
    """Gives payloads to a ``tracker``, whole and in order, and passes on what is left of them."""

    needs = Level.COUNT
    takes_views = True

    def __init__(self, tracker: Tracker, settings: Settings, next_: Consumer) -> None:
        super().__init__(next_)
        self._tracker = tracker
        self._settings = settings

    async def consume(self, payload: Payload) -> None:
        await self._run_stateful(partial(self._converted, payload), self.next, is_long=self._is_long(payload))

    def _converted(self, payload: Payload) -> Payload | None:
        view = edited_view([], payload)
        self._tracker.begin(view)
        checkpoint()
        try:
            run_steps([Drop({ITEM: self._tracker})], view, payload.client)
        finally:
            self._report()
        checkpoint()
        return Payload(payload.signal, view.parts(), payload.client, counts=view.counts()) if view.requests else None

    def _report(self) -> None:
        for kind, reason, points in self._tracker.finish():
            self._count(kind, reason, points)
        errors, self._tracker.errors = self._tracker.errors, []
        with Faults(self._settings.logger) as faults:
            for error in errors:
                faults.add(error)

    def _count(self, kind: str, reason: str, points: int, /) -> None:
        """Count points of one type of metric that were dropped for a ``reason`` or, without one, converted."""

    async def _sweep_every(self, seconds: float, oldest: Callable[[], int]) -> None:
        """Periodically forget the streams that were last seen before ``oldest()``."""
        table = self._tracker.table
        async for attempt in every(seconds, "stream expiry", self._settings.clock, self._settings.logger):
            with attempt:
                await self._run_on_state(lambda: table.forget(oldest()), table.size)
