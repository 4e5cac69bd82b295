"""Extracts the matching items from a message, together with their resource and scope."""

from collections.abc import Callable
from typing import Any, Final

from sextant._systems.collector.component import Signal
from sextant._systems.collector.isolation import Faults
from sextant._systems.collector.ottl.context import Context
from sextant._systems.collector.ottl.walk import ITEMS, RESOURCES, SCOPES, points_of, remove_if
from sextant._systems.collector.pdata.payload import MESSAGE_TYPES
from sextant._systems.collector.processors.grouping import add_empty_copy

type Test = Callable[[Context], bool]
_ROLES: Final = {Signal.TRACES: "span", Signal.METRICS: "metric", Signal.LOGS: "log"}


class MessageSplitter:
    """Splits messages of one signal by a predicate. With ``faults``, an item on which that fails is dropped."""

    def __init__(self, signal: Signal, faults: Faults | None = None) -> None:
        self._signal = signal
        self._faults = faults

    def _remove_if(self, items: Any, is_removed: Callable[[Any], bool]) -> None:
        remove_if(items, is_removed if self._faults is None else self._faults.or_faulty(is_removed))

    def taken(self, message: Any, context: str, test: Test, *, is_copy: bool) -> Any:
        """Return a new message with the items that match ``test``, removing them from ``message`` unless ``is_copy``.

        ``context`` names the OTTL context, such as ``resource`` or ``span``, whose items are tested.
        """
        target = MESSAGE_TYPES[self._signal]()
        holders = getattr(message, RESOURCES[self._signal])
        found = getattr(target, RESOURCES[self._signal])
        if context == "resource":
            take = self._resource_taker(found, test, is_copy=is_copy)
        else:
            take = self._scopes_taker(found, context, test, is_copy=is_copy)
        self._remove_if(holders, take)
        return target

    def _resource_taker(self, found: Any, test: Test, *, is_copy: bool) -> Callable[[Any], bool]:
        def take(holder: Any) -> bool:
            if not test(Context(holder)):
                return False
            found.append(holder)
            return not is_copy

        return take

    def _scopes_taker(self, found: Any, context: str, test: Test, *, is_copy: bool) -> Callable[[Any], bool]:
        """Return a function that extracts matching items from a resource, and reports whether it is now empty."""
        scopes, items = SCOPES[self._signal], ITEMS[self._signal]

        def take(holder: Any) -> bool:
            target = type(holder)(schema_url=holder.schema_url)

            def take_scope(scope: Any) -> bool:
                inner = type(scope)(schema_url=scope.schema_url)
                outer = Context(holder, scope)
                kept = getattr(inner, items)
                self._remove_if(
                    getattr(scope, items), lambda item: self._takes(outer, item, kept, context, test, is_copy=is_copy)
                )
                if kept:
                    inner.scope.CopyFrom(scope.scope)
                    getattr(target, scopes).append(inner)
                return not getattr(scope, items)

            remove_if(getattr(holder, scopes), take_scope)
            if getattr(target, scopes):
                target.resource.CopyFrom(holder.resource)  # with what the statement has done to it
                found.append(target)
            return not getattr(holder, scopes)

        return take

    def _takes(self, outer: Context, item: Any, kept: Any, context: str, test: Test, *, is_copy: bool) -> bool:
        inner = outer.inner()
        setattr(inner, _ROLES[self._signal], item)
        if context != "datapoint":
            if not test(inner):
                return False
            kept.append(item)
            return not is_copy
        points: list[Any] = []

        def takes_point(point: Any) -> bool:
            around = inner.inner()
            around.metric, around.point = item, point
            if not test(around):
                return False
            points.append(type(point).FromString(point.SerializeToString()))
            return not is_copy

        self._remove_if(points_of(item), takes_point)
        if points:
            points_of(add_empty_copy(kept, item)).extend(points)
        return not points_of(item)
