"""The OTTL function that names spans from their attributes, following the semantic conventions."""

from collections.abc import Callable
from typing import Any, Final

from sextant.telemetry.ottl.context import Context, Expression, Getter
from sextant.telemetry.ottl.errors import EvalError
from sextant.telemetry.ottl.signature import STRING, Environment, Functions, Type, declare_builder, optional
from sextant.telemetry.ottl.values import Map, Value, get_value, to_text
from sextant.telemetry.pdata.wire_reader import key_of
from sextant.telemetry.wireplan.compiler import PlannedFunction
from sextant.telemetry.wireplan.views import SPAN_KIND, SPAN_NAME

SPAN_NAMES: Final[Functions] = {}
_FIRST: Final = (1, 37, 0)
_LAST: Final = (1, 43, 0)
_WHOLE_METHODS: Final = (1, 39, 0)  # since then the method of a remote call has the name of its service
_OTHER: Final = "_OTHER"
_SERVER, _CLIENT, _PRODUCER, _CONSUMER = 2, 3, 4, 5
Version = tuple[int, ...]


def _version(value: Value) -> Version:
    text: str = STRING.convert(value)
    try:
        version = tuple(int(part) for part in text.removeprefix("v").split("."))
    except ValueError as error:
        raise EvalError(f'failed to parse semconv version "{text}": Invalid Semantic Version') from error
    version = (*version, 0, 0)[:3]
    if not _FIRST <= version <= _LAST:
        raise EvalError(f'unsupported semconv version "{text}": must be between 1.37.0 and 1.43.0')
    return version


def _attribute(value: Value) -> str:
    if value == "":
        raise EvalError("originalSpanNameAttribute cannot be an empty string")
    text: str = STRING.convert(value)
    return text


@declare_builder(
    SPAN_NAMES,
    "set_semconv_span_name",
    ("semconv_version", Type(_version, is_strict=True)),
    ("original_span_name_attribute", optional(Type(_attribute, is_strict=True)), None),
)
def build_set_span_name(_: Environment, version: Expression, original: Expression) -> Getter:
    def run(context: Context) -> None:
        span = context.span
        before = span.name
        texts = {pair.key: to_text(get_value(pair.value)) for pair in reversed(span.attributes)}
        attributes = _Attributes(lambda *keys: next((texts[key] for key in keys if key in texts), None))
        span.name = attributes.name(span.kind, version.get(context)) or before
        key = original.get(context)
        if key is not None and span.name != before:
            Map(span.attributes).put(key, before)

    return run


def _build_planned(_: Environment, version: Expression, original: Expression) -> Getter:
    def run(cursor: Any) -> None:
        span = cursor.item.settled()
        attributes, before = span.attributes(), span.text(SPAN_NAME)
        after = _Attributes(attributes.first_text).name(span.enum(SPAN_KIND), version.get(cursor)) or before
        if after != before:
            span.set_text(SPAN_NAME, after)
        key = original.get(cursor)
        if key is not None and after != before:
            attributes.entry(key_of(key)).set(before)

    return run


PLANNED_SPAN_NAMES: Final[Functions] = {
    name: PlannedFunction(name, function.parameters, _build_planned, is_pure=False)
    for name, function in SPAN_NAMES.items()
}


class _Attributes:
    """Names a span. ``first_text`` gives the first of some attributes that the span has, as a string, or None."""

    __slots__ = ("_get",)

    def __init__(self, first_text: Callable[..., str | None]) -> None:
        self._get = first_text

    def name(self, kind: int, version: Version) -> str:
        """Return the span name from the first semantic convention that fits the span's kind, or "" if none does."""
        if kind == _SERVER:
            return self._http("http.route") or self._call(version) or self._message()
        if kind == _CLIENT:
            return self._http("url.template") or self._call(version) or self._query() or self._message()
        return self._message() if kind in {_PRODUCER, _CONSUMER} else ""

    def _http(self, subject: str) -> str:
        method = self._get("http.request.method", "http.method")
        if method is None:
            return ""
        return " ".join(filter(None, ("HTTP" if method == _OTHER else method, self._get(subject))))

    def _call(self, version: Version) -> str:
        system = self._get("rpc.system.name", "rpc.system")
        if system is None:
            return ""
        method, service = self._get("rpc.method", "rpc.grpc.method"), self._get("rpc.service", "rpc.grpc.service")
        if version >= _WHOLE_METHODS:
            if method is None or method == _OTHER:
                return system
            return f"{service}/{method}" if service is not None and "/" not in method else method
        if service is not None:
            return f"{service}/{'*' if method is None else method}"
        return system if method is None else method

    def _query(self) -> str:
        system = self._get("db.system.name", "db.system")
        if system is None:
            return ""
        summary = self._get("db.query.summary")
        if summary is not None:
            return summary
        namespace = self._get("db.namespace", "db.name")
        thing = self._get("db.collection.name", "db.stored_procedure.name")
        target = ".".join(filter(None, (namespace, thing))) or self._server()
        return " ".join(filter(None, (self._get("db.operation.name", "db.operation"), target))) or system

    def _message(self) -> str:
        system = self._get("messaging.system")
        if system is None:
            return ""
        operation = self._get("messaging.operation.name", "messaging.operation")
        return " ".join(filter(None, (operation, self._destination()))) or system

    def _destination(self) -> str:
        for kind in ("temporary", "anonymous"):
            if self._get(f"messaging.destination.{kind}") == "true":
                return f"({kind})"
        named = ("messaging.destination.template", "messaging.destination.name", "messaging.destination")
        return self._get(*named) or self._server()

    def _server(self) -> str:
        address, port = self._get("server.address"), self._get("server.port")
        return address or "" if port is None or not address else f"{address}:{port}"
