"""The OTTL transform context: one telemetry item with its scope and resource."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from sextant._systems.collector.ottl.values import Map, Value


class Context:
    """An OTTL transform context: the telemetry item that a statement runs on, with its scope and resource.

    Fields that do not apply to the kind of item are never accessed. ``resource_holder`` and ``scope_holder`` are the
    messages that contain the resource and the scope, and ``metrics`` is the list that contains ``metric``. ``cache`` is
    created on first use.
    """

    __slots__ = (
        "cache",
        "event",
        "event_index",
        "exemplar",
        "log",
        "metric",
        "metrics",
        "point",
        "resource",
        "resource_holder",
        "scope",
        "scope_holder",
        "span",
    )

    resource_holder: Any
    resource: Any
    scope_holder: Any
    scope: Any
    span: Any
    event: Any
    event_index: int
    metric: Any
    metrics: Any
    point: Any
    exemplar: Any
    log: Any
    cache: Map

    def __init__(self, resource_holder: Any, scope_holder: Any = None) -> None:
        self.resource_holder = resource_holder
        self.resource = resource_holder.resource
        if scope_holder is not None:
            self.scope_holder = scope_holder
            self.scope = scope_holder.scope

    def inner(self) -> Context:
        """Return a child context for an item in the same resource and scope, with a separate cache."""
        made = Context.__new__(Context)
        made.resource_holder = self.resource_holder
        made.resource = self.resource
        made.scope_holder = self.scope_holder
        made.scope = self.scope
        return made

    def __getattr__(self, name: str) -> Any:
        if name != "cache":
            raise AttributeError(name)
        self.cache = Map()
        return self.cache


Getter = Callable[[Context], Value]
Setter = Callable[[Context, Value], None]


class _Unknown:
    """Marks an expression whose value is not known at compile time."""


UNKNOWN: Final = _Unknown()


@dataclass(frozen=True, slots=True)
class Expression:
    """A compiled expression: a getter and, for paths, a setter. Literals also have a ``constant``."""

    get: Getter
    set: Setter | None = None
    constant: Value = UNKNOWN

    @property
    def is_constant(self) -> bool:
        return self.constant is not UNKNOWN


def constant(value: Value) -> Expression:
    return Expression(lambda _: value, constant=value)
