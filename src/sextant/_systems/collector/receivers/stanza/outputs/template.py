"""The ``format`` of ``file_output``: a Go template whose dot is stanza's ``entry.Entry``."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Final

from sextant._shared.foundation.formats.go.time_layout import NanoTime
from sextant._shared.promlib.templates.executor import Execution
from sextant._shared.promlib.templates.functions import BUILTIN, SHORT_CIRCUIT
from sextant._shared.promlib.templates.parser import parse
from sextant._shared.promlib.templates.printf import text_of
from sextant._shared.promlib.templates.syntax import Operand
from sextant._systems.collector.receivers.stanza.entry import Entry
from sextant._systems.collector.receivers.stanza.operators.severity import TEXTS

_UNSET_TIME: Final = datetime(1, 1, 1, tzinfo=UTC)


class _Severity(int):
    """A number that is printed as its name."""

    def __str__(self) -> str:
        return TEXTS.get(self, repr(self)) if self else "DEFAULT"

    String = property(__str__)


@dataclass(frozen=True)
class _Entry:
    ObservedTimestamp: datetime
    Timestamp: datetime
    Body: Any
    Attributes: dict[str, Any]
    Resource: dict[str, Any]
    SeverityText: str
    SpanID: bytes
    TraceID: bytes
    TraceFlags: bytes
    Severity: _Severity
    ScopeName: str

    def __str__(self) -> str:
        return f"{{{' '.join(map(text_of, vars(self).values()))}}}"


class _Execution(Execution):
    """An execution on maps of any values, where a missing key gives no value rather than an empty string."""

    def _fields(self, node: Operand, value: Any, names: Sequence[str]) -> Any:
        for name in names:
            if isinstance(value, dict) and name not in value:
                return None
            value = value[name] if isinstance(value, dict) else super()._fields(node, value, [name])
        return value


def _index(value: Any, *keys: Any) -> Any:
    for key in keys:
        value = value.get(key) if isinstance(value, dict) else BUILTIN["index"](value, key)
    return value


def _time(nanoseconds: int) -> datetime:
    return NanoTime.from_unix(nanoseconds) if nanoseconds else _UNSET_TIME


class EntryTemplate:
    """A parsed ``format``. Parsing and rendering raise ``TemplateError``, which is a ``ValueError``."""

    def __init__(self, text: str) -> None:
        self._template = parse("file", text, frozenset({*BUILTIN, *SHORT_CIRCUIT}))

    def render(self, entry: Entry) -> bytes:
        dot = _Entry(
            ObservedTimestamp=_time(entry.observed),
            Timestamp=_time(entry.time),
            Body=entry.body,
            Attributes=entry.attributes,
            Resource=entry.resource,
            SeverityText=entry.severity_text,
            SpanID=entry.span_id,
            TraceID=entry.trace_id,
            TraceFlags=bytes([entry.flags]) if entry.flags else b"",
            Severity=_Severity(entry.severity),
            ScopeName=entry.scope,
        )
        return _Execution(self._template, dot, {"index": _index}).run().encode()
