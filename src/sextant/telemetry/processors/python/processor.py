"""Calls a function for each span, data point or log record, and drops those for which it returns False."""

import importlib
import inspect
import sys
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Any, Final, get_type_hints

from sextant.foundation.errors import one_sentence
from sextant.telemetry.component import Consumer, Level, Payload, PermanentError, Processor, Settings, Signal
from sextant.telemetry.pdata.items import Item, Point, Record, Scope, Span
from sextant.telemetry.processors.python.config import PythonConfig

ITEMS: Final[dict[Signal, type[Item]]] = {Signal.TRACES: Span, Signal.METRICS: Point, Signal.LOGS: Record}

Function = Callable[..., Any]


def load_function(config: PythonConfig) -> Function:
    """Import the function that the configuration names.

    Raises:
        ValueError, TypeError: it is not there, or is no function.

    """
    module, _, name = config.function.partition(":")
    for directory in reversed(config.path):
        if directory not in sys.path:
            sys.path.insert(0, directory)
    try:
        found = getattr(importlib.import_module(module), name)
    except (ImportError, AttributeError) as error:
        raise ValueError(f'function "{config.function}" cannot be loaded: {one_sentence(error)}') from error
    if not callable(found):
        raise TypeError(f'"{config.function}" is not a function')
    function: Function = found
    return function


def check_parameter(function: Function, signal: Signal) -> None:
    """Check that the function's type hint, if it has one, matches the item type of ``signal``.

    Raises:
        TypeError: the hint is for another signal's items.

    """
    target = function if inspect.isroutine(function) else type(function).__call__
    names = list(inspect.signature(function).parameters)
    hint = get_type_hints(target).get(names[0]) if names else None
    wanted = ITEMS[signal]
    if isinstance(hint, type) and issubclass(hint, Item) and not issubclass(wanted, hint):
        raise TypeError(f"the function wants a {hint.__name__}, a pipeline of {signal} has a {wanted.__name__}")


class PythonProcessor(Processor):
    """The ``python`` processor. The function may be async, and gets the configured ``arguments`` as keywords."""

    needs = Level.FULL
    mutates = True

    def __init__(self, signal: Signal, config: PythonConfig, settings: Settings, next_: Consumer) -> None:
        super().__init__(next_)
        self._function = load_function(config)
        check_parameter(self._function, signal)
        self._arguments = config.arguments
        self._mode = config.error_mode
        self._name = config.function
        self._logger = settings.logger

    async def consume(self, payload: Payload) -> None:
        message = payload.editable()
        has_items = False
        for container, items in _containers(payload.signal, message):
            dropped = [number for number, item in enumerate(items) if not await self._keeps(item)]
            for number in reversed(dropped):
                del container[number]
            has_items = has_items or len(container) > 0
        if has_items:
            await self.next.consume(payload.replaced(message))

    async def _keeps(self, item: Item) -> bool:
        try:
            result = self._function(item, **self._arguments)
            if isinstance(result, Awaitable):
                result = await result
        except Exception as error:
            if self._mode == "propagate":
                raise PermanentError(f"{self._name}: {one_sentence(error)}") from error
            if self._mode == "ignore":
                self._logger.exception("%s failed, the item is passed on", self._name)
            return True
        return result is not False


def _containers(signal: Signal, message: Any) -> Iterator[tuple[Any, Sequence[Item]]]:
    """Yield each list of items in a message, together with the views that are passed to the function."""
    if signal is Signal.METRICS:
        for resource in message.resource_metrics:
            for scoped in resource.scope_metrics:
                scope = Scope(resource, scoped)
                for metric in scoped.metrics:
                    if kind := metric.WhichOneof("data"):
                        points = getattr(metric, kind).data_points
                        yield points, [Point(point, scope, metric) for point in points]
        return
    is_traces = signal is Signal.TRACES
    for resource in message.resource_spans if is_traces else message.resource_logs:
        for scoped in resource.scope_spans if is_traces else resource.scope_logs:
            scope = Scope(resource, scoped)
            if is_traces:
                yield scoped.spans, [Span(span, scope) for span in scoped.spans]
            else:
                yield scoped.log_records, [Record(record, scope) for record in scoped.log_records]
