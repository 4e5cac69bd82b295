"""The paths of spans and of their events."""

from typing import Final

from sextant._systems.collector.ottl.context import Context, Expression
from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.paths import fields
from sextant._systems.collector.ottl.paths.fields import Entry, expect
from sextant._systems.collector.ottl.values import Value

KINDS: Final = ("Unspecified", "Internal", "Server", "Client", "Producer", "Consumer")

SPAN_ENUMS: Final = {
    **{f"SPAN_KIND_{name.upper()}": number for number, name in enumerate(KINDS)},
    "STATUS_CODE_UNSET": 0,
    "STATUS_CODE_OK": 1,
    "STATUS_CODE_ERROR": 2,
}


def _kind(names: tuple[str, ...], what: str) -> Entry:
    def get(context: Context) -> Value:
        return names[context.span.kind] if 0 <= context.span.kind < len(names) else ""

    def set_(context: Context, value: Value) -> None:
        expect(value, str, "string")
        if value not in names:
            raise EvalError(f"unknown span {what}, {value}")
        context.span.kind = names.index(value)

    return Entry(Expression(get, set_))


def _state_entry(keys: tuple[Expression, ...] | list[Expression] | object) -> Expression:
    """Return the OTTL getter and setter for ``trace_state[key]``. ``keys`` must hold exactly one key.

    A modified member moves to the front, as W3C Trace Context requires.
    """
    if not isinstance(keys, tuple | list) or len(keys) != 1:
        raise EvalError("must provide exactly 1 key when accessing trace_state")
    key = keys[0]

    def name(context: Context) -> str:
        value = key.get(context)
        if not isinstance(value, str):
            raise EvalError("trace_state indexing type must be a string")
        return value

    def get(context: Context) -> Value:
        return members(context.span.trace_state).get(name(context), "")

    def set_(context: Context, value: Value) -> None:
        expect(value, str, "string")
        wanted = name(context)
        others = [f"{k}={v}" for k, v in members(context.span.trace_state).items() if k != wanted]
        context.span.trace_state = ",".join([f"{wanted}={value}", *others])

    return Expression(get, set_)


def members(state: str) -> dict[str, str]:
    """Parse a W3C ``tracestate`` value into its members, in order."""
    pairs = (member.strip().partition("=") for member in state.split(",") if "=" in member)
    return {key: value for key, _, value in pairs}


SPAN: Final[dict[str, Entry]] = {
    "trace_id": fields.identifier("span", "trace_id", "TraceID"),
    "span_id": fields.identifier("span", "span_id", "SpanID"),
    "parent_span_id": fields.identifier("span", "parent_span_id", "SpanID"),
    "trace_state": Entry(fields.text("span", "trace_state").whole, _state_entry),
    "name": fields.text("span", "name"),
    "kind": Entry(
        fields.number("span", "kind").whole,
        fields={
            "string": _kind(KINDS, "kind string"),
            "deprecated_string": _kind(tuple(f"SPAN_KIND_{name.upper()}" for name in KINDS), "kind deprecated string"),
        },
    ),
    "start_time_unix_nano": fields.unix_nano("span", "start_time_unix_nano"),
    "end_time_unix_nano": fields.unix_nano("span", "end_time_unix_nano"),
    "start_time": fields.instant("span", "start_time_unix_nano"),
    "end_time": fields.instant("span", "end_time_unix_nano"),
    "attributes": fields.attributes("span.attributes"),
    "dropped_attributes_count": fields.number("span", "dropped_attributes_count"),
    "events": fields.messages("span.events"),
    "dropped_events_count": fields.number("span", "dropped_events_count"),
    "links": fields.messages("span.links"),
    "dropped_links_count": fields.number("span", "dropped_links_count"),
    "flags": fields.number("span", "flags"),
    "status": fields.message(
        "span.status",
        {
            "code": Entry(
                Expression(
                    lambda context: context.span.status.code,
                    lambda context, value: _set_status(context, "code", value, int, "int64"),
                )
            ),
            "message": Entry(
                Expression(
                    lambda context: context.span.status.message,
                    lambda context, value: _set_status(context, "message", value, str, "string"),
                )
            ),
        },
    ),
}


def _set_status(context: Context, name: str, value: Value, kind: type, type_: str) -> None:
    expect(value, kind, type_)
    setattr(context.span.status, name, value)


def _refuse(_: Context, value: Value) -> None:
    raise EvalError(f"the 'event_index' path cannot be modified, and not set to {value}")


SPAN_EVENT: Final[dict[str, Entry]] = {
    "time_unix_nano": fields.unix_nano("event", "time_unix_nano"),
    "time": fields.instant("event", "time_unix_nano"),
    "name": fields.text("event", "name"),
    "attributes": fields.attributes("event.attributes"),
    "dropped_attributes_count": fields.number("event", "dropped_attributes_count"),
    "event_index": Entry(Expression(lambda context: context.event_index, _refuse)),
}
