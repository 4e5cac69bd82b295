"""The ``otelcol`` operator, which parses a collector's own log lines."""

import json
import re
from datetime import datetime
from typing import Any, Final

from sextant._systems.collector.receivers.stanza.entry import Entry
from sextant._systems.collector.receivers.stanza.operators.base import Operator, OperatorError

_CALLER: Final = re.compile(r"[^\s:]+\.(?:go|py):\d+")
_SEVERITIES: Final = {
    "trace": 1, "debug": 5, "info": 9, "warn": 13, "warning": 13, "error": 17, "dpanic": 21, "panic": 22, "fatal": 23,
}  # fmt: skip
_MOST_TRIES: Final = 50
"""Maximum number of candidate positions, from the end, tried as the start of the JSON fields."""


class SelfLog(Operator):
    """Parses a collector's JSON or console log line into time, severity, body, resource and attributes."""

    def change(self, entry: Entry, now: int) -> Entry:
        del now
        if not isinstance(entry.body, str) or not entry.body.strip():
            raise OperatorError("empty line cannot be parsed as an otelcol self-log")
        line = entry.body.strip()
        found = _object(line) if line.startswith("{") else _fields(line)
        resource = found.pop("resource", None)
        if isinstance(resource, dict):
            entry.resource |= resource
        level = found.pop("level", None)
        if isinstance(level, str):
            entry.severity_text = level
            entry.severity = _SEVERITIES.get(level.lower(), entry.severity)
        entry.body = found.pop("msg", entry.body)
        entry.attributes |= found
        if "ts" in found:
            try:
                entry.time = round(datetime.fromisoformat(found["ts"]).timestamp() * 1000) * 1_000_000
            except (TypeError, ValueError) as error:
                raise OperatorError(f'timestamp parser: value "{found["ts"]}" is not an ISO8601 timestamp') from error
            del entry.attributes["ts"]
        return entry


def _object(line: str) -> dict[str, Any]:
    try:
        found = json.loads(line, parse_int=float)
    except (ValueError, RecursionError) as error:
        raise OperatorError(f"line cannot be parsed as a json-encoded otelcol self-log: {error}") from error
    assert isinstance(found, dict), "it begins with a brace"
    return found


def _fields(line: str) -> dict[str, Any]:
    """Parse a console log line, ``time level [logger] [caller] message [fields]``, and any trailing stack trace."""
    head, found, trace = _split(line)
    time, *parts = head.split("\t")
    if len(parts) < 2:
        raise OperatorError("line cannot be parsed as a console-encoded otelcol self-log")
    level, *rest = parts
    if len(rest) > 1 and _CALLER.fullmatch(rest[0]):
        found["caller"] = rest.pop(0)
    elif len(rest) > 2 and _CALLER.fullmatch(rest[1]):
        found["logger"], found["caller"], *rest = rest
    elif len(rest) > 1 and rest[0] and " " not in rest[0]:
        found["logger"] = rest.pop(0)
    return found | {"ts": time, "level": level, "msg": "\t".join(rest)} | ({"stacktrace": trace} if trace else {})


def _split(line: str) -> tuple[str, dict[str, Any], str]:
    """Split a console log line into the text before its JSON fields, the fields, and the trailing stack trace."""
    decoder = json.JSONDecoder(parse_int=float)
    end = len(line)
    for _ in range(_MOST_TRIES):
        end = line.rfind("\t{", 0, end)
        if end < 0 or line.count("\t", 0, end) < 2:
            break
        try:
            found, after = decoder.raw_decode(line, end + 1)
        except ValueError, RecursionError:
            continue
        if after == len(line) or line[after] == "\n":
            return line[:end], found, line[after:].strip()
    head, _, trace = line.partition("\n")
    return head, {}, trace.strip()
