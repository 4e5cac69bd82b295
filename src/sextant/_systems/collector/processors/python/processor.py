"""Calls a function for each span, data point or log record, and drops those for which it returns False."""

import asyncio
import importlib
import inspect
import sys
from annotationlib import Format
from collections.abc import Awaitable, Callable, Iterator, Sequence
from copy import copy
from dataclasses import dataclass
from pathlib import Path
from types import ModuleType
from typing import Any, Final, get_type_hints

from sextant._shared.foundation.errors import one_sentence
from sextant._systems.collector.component import Consumer, Level, Payload, PermanentError, Processor, Settings, Signal
from sextant._systems.collector.ottl.walk import remove_if
from sextant._systems.collector.pdata.items import Item, Point, Record, Scope, Span
from sextant._systems.collector.processors.python.config import PythonConfig

ITEMS: Final[dict[Signal, type[Item]]] = {Signal.TRACES: Span, Signal.METRICS: Point, Signal.LOGS: Record}

type Function = Callable[..., Any]
_sources: dict[str, bytes] = {}
"""The source of each module that was imported for a function, to notice at a reload that it has changed."""


def load_function(config: PythonConfig) -> Function:
    """Import the function that the configuration names, anew if its module's file has changed.

    Raises:
        ValueError, TypeError: it is not there, or is no function.

    """
    module, _, name = config.function.partition(":")
    for directory in reversed(config.path):
        if directory not in sys.path:
            sys.path.insert(0, directory)
    try:
        found = getattr(_import_current(module), name)
    except Exception as error:
        raise ValueError(f'function "{config.function}" cannot be loaded: {one_sentence(error)}') from error
    if not callable(found):
        raise TypeError(f'"{config.function}" is not a function')
    function: Function = found
    return function


def _import_current(name: str) -> ModuleType:
    loaded = sys.modules.get(name)
    if loaded is not None and _sources.get(name, source := _source_of(loaded)) != source:
        del sys.modules[name]
        if loaded.__spec__ and loaded.__spec__.cached:  # it is trusted by size and by the second of the last change
            Path(loaded.__spec__.cached).unlink(missing_ok=True)
    importlib.invalidate_caches()
    module = importlib.import_module(name)
    _sources[name] = _source_of(module)
    return module


def _source_of(module: ModuleType) -> bytes:
    path = Path(getattr(module, "__file__", None) or "")
    return path.read_bytes() if path.suffix == ".py" and path.is_file() else b""


def check_parameter(function: Function, signal: Signal) -> None:
    """Check that the function's type hint, if it has one, matches the item type of ``signal``.

    Raises:
        TypeError: the hint is for another signal's items.

    """
    target = function if inspect.isroutine(function) else type(function).__call__
    names = list(inspect.signature(function, annotation_format=Format.FORWARDREF).parameters)
    hint = get_type_hints(target, format=Format.FORWARDREF).get(names[0]) if names else None
    wanted = ITEMS[signal]
    if isinstance(hint, type) and issubclass(hint, Item) and not issubclass(wanted, hint):
        raise TypeError(f"the function wants a {hint.__name__}, a pipeline of {signal} has a {wanted.__name__}")


class PythonProcessor(Processor):
    """The ``python`` processor. The function gets the configured ``arguments`` as keywords.

    An async function runs on the event loop. Any other runs in a thread, one payload at a time, so that it may block.
    """

    needs = Level.FULL
    mutates = True

    def __init__(self, signal: Signal, config: PythonConfig, settings: Settings, next_: Consumer) -> None:
        super().__init__(next_)
        self._function = load_function(config)
        self._module = sys.modules[config.function.partition(":")[0]]
        self._source = _sources[config.function.partition(":")[0]]
        check_parameter(self._function, signal)
        self._arguments = config.arguments
        self._mode = config.error_mode
        self._name = config.function
        self._logger = settings.logger
        self._is_async = any(map(inspect.iscoroutinefunction, (self._function, type(self._function).__call__)))
        self._one_at_a_time = asyncio.Lock()

    def is_outdated(self) -> bool:
        """Whether the file of the function's module has changed since it was imported."""
        return _source_of(self._module) != self._source

    async def consume(self, payload: Payload) -> None:
        message = payload.editable()
        containers = list(_containers(payload.signal, message))
        items = [item for _, group in containers for item in group]
        if self._is_async:
            results = [await self._awaited(self._call(item)) for item in items]
        else:
            async with self._one_at_a_time:
                results = await asyncio.to_thread(lambda: [self._call(item) for item in items])
            results = [await self._awaited(result) if inspect.isawaitable(result) else result for result in results]
        self._report([result.error for result in results if isinstance(result, _Failure)])
        verdicts, has_items = map(self._keeps, results), False
        renamed: list[list[Point]] = []
        for container, group in containers:
            keeps = [next(verdicts) for _ in group]
            for position in reversed(range(len(group))):
                if not keeps[position]:
                    del container[position]
            has_items = has_items or any(keeps)
            renamed.append([item for item, keep in zip(group, keeps, strict=True) if keep and isinstance(item, Point)])
        if payload.signal is Signal.METRICS:
            _regroup(message, renamed)
        if has_items:
            await self.next.consume(payload.replaced(message))

    def _call(self, item: Item) -> Any:
        try:
            return self._function(item, **self._arguments)
        except Exception as error:  # noqa: BLE001 - reported with the payload's other failures
            return _Failure(error)

    @staticmethod
    async def _awaited(result: Any) -> Any:
        try:
            return await result if isinstance(result, Awaitable) else result
        except Exception as error:  # noqa: BLE001 - reported with the payload's other failures
            return _Failure(error)

    def _report(self, errors: list[Exception]) -> None:
        """Log the first failure of a payload with its traceback, and refuse the payload if so configured."""
        if not errors or self._mode == "silent":
            return
        outcome = {"drop": "are dropped", "ignore": "are passed on", "propagate": "fail the request"}[self._mode]
        self._logger.error("%s failed for %d items, which %s", self._name, len(errors), outcome, exc_info=errors[0])
        if self._mode == "propagate":
            raise PermanentError(f"{self._name}: {one_sentence(errors[0])}") from errors[0]

    def _keeps(self, result: Any) -> bool:
        if isinstance(result, _Failure):
            return self._mode != "drop"
        return type(result).__name__ not in {"bool", "bool_"} or bool(result)  # NumPy has a False of its own


@dataclass(frozen=True, slots=True)
class _Failure:
    error: Exception


def _regroup(message: Any, metrics: list[list[Point]]) -> None:
    """Split each metric whose points were given different names, and remove the metrics that have no point left."""
    for points in metrics:
        names = list(dict.fromkeys(point.name for point in points))
        if len(names) == 1:
            points[0].metric.name = names[0]  # a dropped point may have renamed the metric that they share
        elif names:
            metric, kind = points[0].metric, points[0].type
            originals = [(point.name, copy(point.message)) for point in points]
            del getattr(metric, kind).data_points[:]
            targets = {name: points[0].scope.add_metric(metric, name) for name in names}
            for name, original in originals:
                getattr(targets[name], kind).data_points.append(original)
    for resource in message.resource_metrics:
        for scoped in resource.scope_metrics:
            remove_if(scoped.metrics, lambda metric: not _has_points(metric))


def _has_points(metric: Any) -> bool:
    kind = metric.WhichOneof("data")
    return kind is not None and len(getattr(metric, kind).data_points) > 0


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
