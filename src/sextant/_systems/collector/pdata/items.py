"""Spans, data points and log records as Python objects: views of decoded messages, which copy lazily.

::

    def without_tokens(span: Span) -> bool:
        span.attributes.pop("http.token", None)
        return span.name != "GET /healthz"
"""

from collections.abc import Callable, Iterator, Mapping, MutableMapping
from typing import Any, Final

AttributeValue = str | bool | int | float | bytes | list["AttributeValue"] | dict[str, "AttributeValue"] | None

KINDS: Final = ("unspecified", "internal", "server", "client", "producer", "consumer")
STATUSES: Final = ("unset", "ok", "error")


def read_value(value: Any) -> AttributeValue:
    """Return an ``AnyValue`` as a Python value."""
    kind = value.WhichOneof("value")
    if kind is None:
        return None
    if kind == "array_value":
        return [read_value(item) for item in value.array_value.values]
    if kind == "kvlist_value":
        return {item.key: read_value(item.value) for item in value.kvlist_value.values}
    plain: AttributeValue = getattr(value, kind)
    return plain


def write_value(value: Any, given: AttributeValue) -> None:
    """Set an ``AnyValue`` to a Python value.

    Raises:
        TypeError: OTLP cannot represent it.

    """
    value.Clear()
    if isinstance(given, bool):
        value.bool_value = given
    elif isinstance(given, str):
        value.string_value = given
    elif isinstance(given, int):
        value.int_value = given
    elif isinstance(given, float):
        value.double_value = given
    elif isinstance(given, bytes):
        value.bytes_value = given
    elif isinstance(given, list | tuple):
        value.array_value.SetInParent()
        for item in given:
            write_value(value.array_value.values.add(), item)
    elif isinstance(given, Mapping):
        value.kvlist_value.SetInParent()
        for key, item in given.items():
            write_value(value.kvlist_value.values.add(key=key).value, item)
    elif given is not None:
        raise TypeError(f"an attribute cannot be a {type(given).__name__}")


def _writing_through(base: Any, methods: str) -> Any:
    """Return a subclass of ``list`` or ``dict`` that calls its ``on_change`` after each of the mutating ``methods``."""

    def notifying(method: Callable[..., Any]) -> Callable[..., Any]:
        def call(self: Any, *arguments: Any, **keywords: Any) -> Any:
            result = method(self, *arguments, **keywords)
            self.on_change()
            return result

        return call

    members = {name: notifying(getattr(base, name)) for name in f"__setitem__ __delitem__ clear pop {methods}".split()}
    return type(base.__name__, (base,), {**members, "__reduce__": lambda self: (base, (base(self),))})


_LIST: Final = _writing_through(list, "append extend insert remove reverse sort __iadd__ __imul__")
_DICT: Final = _writing_through(dict, "popitem setdefault update __ior__")


def _live_value(value: Any) -> AttributeValue:
    """Return an ``AnyValue`` as a Python value. Changes to its lists and dicts are written back to it."""
    plain = read_value(value)
    if not isinstance(plain, list | dict):
        return plain

    def wrap(inner: AttributeValue) -> AttributeValue:
        if isinstance(inner, list):
            live = _LIST(map(wrap, inner))
        elif isinstance(inner, dict):
            live = _DICT({key: wrap(item) for key, item in inner.items()})
            live.setdefault = lambda key, default=None: _DICT.setdefault(live, key, wrap(default))
        else:
            return inner
        live.on_change = lambda: write_value(value, root)
        return live  # type: ignore[no-any-return]

    root = wrap(plain)
    return root


class Attributes(MutableMapping[str, AttributeValue]):
    """A mutable mapping view of OTLP attributes."""

    __slots__ = ("_pairs",)

    def __init__(self, pairs: Any) -> None:
        self._pairs = pairs

    def _find(self, key: str) -> int:
        for number, pair in enumerate(self._pairs):
            if pair.key == key:
                return number
        return -1

    def __getitem__(self, key: str) -> AttributeValue:
        number = self._find(key)
        if number < 0:
            raise KeyError(key)
        return _live_value(self._pairs[number].value)

    def __setitem__(self, key: str, value: AttributeValue) -> None:
        number = self._find(key)
        pair = self._pairs[number] if number >= 0 else self._pairs.add(key=key)
        write_value(pair.value, value)

    def __delitem__(self, key: str) -> None:
        number = self._find(key)
        if number < 0:
            raise KeyError(key)
        del self._pairs[number]

    def setdefault(self, key: str, default: Any = None) -> Any:
        """Set a missing attribute, and return its value. Changes to a returned list or dict are written back."""
        if key not in self:
            self[key] = default
        return self[key]

    def __iter__(self) -> Iterator[str]:
        return iter([pair.key for pair in self._pairs])

    def __len__(self) -> int:
        return len(self._pairs)

    def __repr__(self) -> str:
        return repr(dict(self))


class Scope:
    """An item's instrumentation scope and resource."""

    __slots__ = ("_resource", "_scope")

    def __init__(self, resource: Any, scope: Any) -> None:
        self._resource = resource
        self._scope = scope

    @property
    def name(self) -> str:
        return str(self._scope.scope.name)

    @property
    def version(self) -> str:
        return str(self._scope.scope.version)

    @property
    def attributes(self) -> Attributes:
        return Attributes(self._scope.scope.attributes)

    @property
    def resource(self) -> Attributes:
        """The resource's attributes, shared by everything that came from it."""
        return Attributes(self._resource.resource.attributes)

    def add_metric(self, like: Any, name: str) -> Any:
        """Add a copy of the OTLP metric ``like`` to this scope under another name, and return it."""
        metric = self._scope.metrics.add()
        metric.CopyFrom(like)
        metric.name = name
        return metric


class Item:
    """Base class of span, data point and log record views. ``message`` is the underlying OTLP message."""

    __slots__ = ("message", "scope")

    def __init__(self, message: Any, scope: Scope) -> None:
        self.message = message
        self.scope = scope

    @property
    def attributes(self) -> Attributes:
        return Attributes(self.message.attributes)

    @property
    def resource(self) -> Attributes:
        return self.scope.resource


class Span(Item):
    """A view of a span. Times are Unix nanoseconds."""

    __slots__ = ()

    @property
    def name(self) -> str:
        return str(self.message.name)

    @name.setter
    def name(self, name: str) -> None:
        self.message.name = name

    @property
    def trace_id(self) -> str:
        return str(self.message.trace_id.hex())

    @property
    def span_id(self) -> str:
        return str(self.message.span_id.hex())

    @property
    def parent_id(self) -> str:
        return str(self.message.parent_span_id.hex())

    @property
    def kind(self) -> str:
        """The span kind: ``server``, ``client``, ``internal``, ``producer``, ``consumer`` or ``unspecified``."""
        return KINDS[self.message.kind] if self.message.kind < len(KINDS) else str(self.message.kind)

    @property
    def start(self) -> int:
        return int(self.message.start_time_unix_nano)

    @property
    def end(self) -> int:
        return int(self.message.end_time_unix_nano)

    @property
    def seconds(self) -> float:
        """The span's duration, in seconds."""
        return (self.end - self.start) / 1e9

    @property
    def status(self) -> str:
        """The span's status code: ``ok``, ``error`` or ``unset``."""
        return STATUSES[self.message.status.code] if self.message.status.code < len(STATUSES) else "unset"

    @status.setter
    def status(self, status: str) -> None:
        self.message.status.code = STATUSES.index(status)


class Point(Item):
    """A view of a data point of any type. ``metric`` is the OTLP metric that contains it."""

    __slots__ = ("_name", "metric")

    def __init__(self, message: Any, scope: Scope, metric: Any) -> None:
        super().__init__(message, scope)
        self.metric = metric
        self._name = str(metric.name)

    @property
    def name(self) -> str:
        """The name of this point's metric. The ``python`` processor moves a renamed point to a metric of that name."""
        return self._name

    @name.setter
    def name(self, name: str) -> None:
        self._name = self.metric.name = name

    @property
    def unit(self) -> str:
        return str(self.metric.unit)

    @property
    def type(self) -> str:
        """The metric type: ``gauge``, ``sum``, ``histogram``, ``exponential_histogram`` or ``summary``."""
        return str(self.metric.WhichOneof("data"))

    @property
    def time(self) -> int:
        return int(self.message.time_unix_nano)

    @property
    def value(self) -> int | float | None:
        """The value of a gauge or sum data point; None for the other types."""
        kind = self.message.WhichOneof("value") if self.type in ("gauge", "sum") else None
        value: int | float | None = getattr(self.message, kind) if kind else None
        return value

    @value.setter
    def value(self, value: float) -> None:
        if isinstance(value, int):
            self.message.as_int = value
        else:
            self.message.as_double = value


class Record(Item):
    """A view of a log record."""

    __slots__ = ()

    @property
    def body(self) -> AttributeValue:
        return _live_value(self.message.body)

    @body.setter
    def body(self, body: AttributeValue) -> None:
        write_value(self.message.body, body)

    @property
    def severity(self) -> str:
        return str(self.message.severity_text)

    @severity.setter
    def severity(self, text: str) -> None:
        self.message.severity_text = text

    @property
    def severity_number(self) -> int:
        return int(self.message.severity_number)

    @property
    def time(self) -> int:
        return int(self.message.time_unix_nano or self.message.observed_time_unix_nano)

    @property
    def trace_id(self) -> str:
        return str(self.message.trace_id.hex())

    @property
    def span_id(self) -> str:
        return str(self.message.span_id.hex())
