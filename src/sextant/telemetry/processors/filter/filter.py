"""The ``filter`` processor: drops matching items, and any containers left empty."""

from collections.abc import Mapping
from typing import Any, Final

from sextant.telemetry.component import Consumer, Payload, PermanentError, Processor, Settings, Signal
from sextant.telemetry.ottl.context import Context
from sextant.telemetry.ottl.errors import OttlError
from sextant.telemetry.ottl.paths.client_metadata import SENDER
from sextant.telemetry.ottl.statements import ConditionSequence
from sextant.telemetry.ottl.walk import ITEMS, RESOURCES, SCOPES, points_of, remove_if
from sextant.telemetry.processors.filter.config import FilterConfig
from sextant.telemetry.processors.filter.properties import unwanted
from sextant.telemetry.processors.matching import Predicate
from sextant.telemetry.processors.ottl_environment import environment

_COUNTERS: Final = {
    Signal.TRACES: ("spans", "spans"),
    Signal.METRICS: ("datapoints", "metric data points"),
    Signal.LOGS: ("logs", "logs"),
}


class MessageFilter:
    """Removes the items that match their context's conditions from a message."""

    def __init__(self, signal: Signal, tests: Mapping[str, Predicate]) -> None:
        self._signal = signal
        self._tests = tests
        self._item = {Signal.TRACES: "span", Signal.METRICS: "metric", Signal.LOGS: "log"}[signal]
        self._looks_inside = bool(tests.keys() - {"resource"})
        self._looks_at_items = bool(tests.keys() - {"resource", "scope"})

    def apply(self, message: Any) -> None:
        remove_if(getattr(message, RESOURCES[self._signal]), self._drops_resource)

    def _meets(self, name: str, context: Context) -> bool:
        test = self._tests.get(name)
        return test is not None and test(context)

    def _drops_resource(self, holder: Any) -> bool:
        if self._meets("resource", Context(holder)):
            return True
        scopes = getattr(holder, SCOPES[self._signal])
        if self._looks_inside:
            remove_if(scopes, lambda scope: self._drops_scope(Context(holder, scope)))
        return not scopes

    def _drops_scope(self, outer: Context) -> bool:
        if self._meets("scope", outer):
            return True
        items = getattr(outer.scope_holder, ITEMS[self._signal])
        if self._looks_at_items:
            remove_if(items, lambda item: self._drops_item(outer, item))
        return not items

    def _drops_item(self, outer: Context, item: Any) -> bool:
        context = outer.inner()
        setattr(context, self._item, item)
        if self._meets(self._item, context):
            return True
        if "spanevent" in self._tests:
            remove_if(item.events, lambda event: self._drops_inner(context, "event", "spanevent", event))
        if "datapoint" in self._tests and item.WhichOneof("data") is not None:
            points = points_of(item)
            remove_if(points, lambda point: self._drops_inner(context, "point", "datapoint", point))
            return not points
        return False

    def _drops_inner(self, outer: Context, role: str, name: str, inner: Any) -> bool:
        context = outer.inner()
        setattr(context, self._item, getattr(outer, self._item))
        setattr(context, role, inner)
        return self._meets(name, context)


class Filter(Processor):
    """Drops spans, metrics, data points or log records."""

    def __init__(self, signal: Signal, config: FilterConfig, settings: Settings, next_: Consumer) -> None:
        super().__init__(next_)
        surroundings = environment(settings.clock)
        self._sieves = [MessageFilter(signal, tests) for tests in unwanted(signal, config) if tests]
        for group in config.groups(signal):
            mode = group.error_mode or config.error_mode
            found = group.read(signal, surroundings)
            sequences = {name: ConditionSequence(texts, mode, settings.logger) for name, texts in found.items()}
            self._sieves.append(MessageFilter(signal, {name: one.matches for name, one in sequences.items()}))
        name, text = _COUNTERS[signal]
        self._dropped = settings.meter.counter(
            f"otelcol_processor_filter_{name}.filtered",
            f"Number of {text} dropped by the filter processor",
            filter=str(settings.id),
        )

    async def consume(self, payload: Payload) -> None:
        if not self._sieves:
            await self.next.consume(payload)
            return
        before = payload.item_count
        SENDER.set(payload.client)
        message = payload.editable()
        try:
            for sieve in self._sieves:
                sieve.apply(message)
        except OttlError as error:
            raise PermanentError(str(error)) from error
        result = payload.replaced(message)
        self._dropped.add(before - result.item_count)
        if getattr(message, RESOURCES[payload.signal]):
            await self.next.consume(result)
