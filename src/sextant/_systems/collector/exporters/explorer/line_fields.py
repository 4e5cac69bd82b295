"""Finds the fields of a line of pods' output, so that ``status>=500`` works on JSON, logfmt and access logs."""

import re
from typing import Any, Final

import orjson

from sextant._shared.foundation.formats.loglines.access import request_in
from sextant._shared.foundation.terminal import without_colours
from sextant._systems.collector.exporters.explorer.values import SPELLINGS, as_number, as_seconds

_MAX_FIELDS: Final = 32
_MAX_VALUE: Final = 256
_MAX_SCANNED: Final = 2048
_MAX_CONTAINERS: Final = 200
"""Of a JSON line. Deeper nesting than orjson writes or SQLite reads would fail a whole search."""
_PAIR: Final = re.compile(r'[ \t\[(,]([A-Za-z_][\w.-]*+)=("(?:[^"\\]|\\.)*+"|[^\s,\])]*+)')
_STATUS_STARTS: Final = frozenset(name for key in SPELLINGS["status"] for name in (key, key.partition(".")[0]))
_IN_COLUMNS: Final = frozenset({"time", "ts", "timestamp", "level", "msg", "message", "trace_id", "span_id"})


def fields_of(body: str) -> tuple[str | None, float | None, float | None]:
    """Return the fields of a record's first line as a JSON object, and its status and its duration in seconds.

    The object is None if the record itself is that object.
    """
    if body.startswith("{"):
        if (fields := _json_object(body)) is not None:
            return None, *_measures(fields)
        first, _, rest = body.partition("\n")
        if rest and (fields := _json_object(first)) is not None:
            return first, *_measures(fields)
    line = without_colours(body[:_MAX_SCANNED].partition("\n")[0])
    fields = {}
    if "=" in line:
        for key, value in _PAIR.findall(f" {line}")[:_MAX_FIELDS]:
            if key not in _IN_COLUMNS and len(value) <= _MAX_VALUE:
                fields[key] = value[1:-1].replace('\\"', '"') if value.startswith('"') else value
    if " HTTP/" in line and (request := request_in(line)):
        fields |= {"method": request[0], "path": request[1][:_MAX_VALUE], "status": request[2]}
    return (orjson.dumps(fields).decode(), *_measures(fields)) if fields else ("{}", None, None)


def _json_object(text: str) -> dict[str, Any] | None:
    if len(text) > _MAX_CONTAINERS and text.count("{") + text.count("[") > _MAX_CONTAINERS:
        return None
    try:
        fields: dict[str, Any] = orjson.loads(text)
    except orjson.JSONDecodeError:
        return None
    return fields


def _measures(fields: dict[str, Any]) -> tuple[float | None, float | None]:
    status = as_number(fields["status"]) if "status" in fields else None
    if "status" not in fields and not _STATUS_STARTS.isdisjoint(fields):
        values = (fields[key] if key in fields else _nested(fields, key) for key in SPELLINGS["status"])
        status = as_number(next((value for value in values if value is not None), None))
    if "duration" in fields:
        return status, as_seconds(fields["duration"], 1.0)
    return status, as_seconds(fields["duration_ms"], 1e-3) if "duration_ms" in fields else None


def _nested(value: Any, key: str) -> Any:
    for name in key.split("."):
        value = value.get(name) if isinstance(value, dict) else None
    return value
