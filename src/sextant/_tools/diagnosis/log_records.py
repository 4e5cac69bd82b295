"""Parses a container's log into records, and decides which of them are failures.

A line begins a record unless it continues the last one: it is indented, a frame, or the exception after Python's
frames. A traceback or an exception that closely follows an error belongs to it, and becomes its message.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple

import orjson

from sextant._shared.foundation.formats.loglines.access import request_in
from sextant._shared.foundation.formats.loglines.frames import EXCEPTION, FRAME, PYTHON_CHAIN, PYTHON_TRACEBACK
from sextant._shared.foundation.formats.loglines.levels import ERROR, WARN, severity_of_fields, severity_of_line
from sextant._shared.foundation.terminal import without_colours
from sextant._tools.diagnosis.signatures import SIGNATURES

type Level = Literal["", "info", "warning", "error"]

_TIMESTAMP = re.compile(r"\[?\d{4}[-/]\d\d[-/]\d\d[T ]\d\d:\d\d:\d\d[\d.,]*(?:Z| UTC| ?[+-]\d\d:?\d\d)?\]?[ :-]*")
_PROBER = re.compile(r"kube-probe|Prometheus/")
_LINK = re.compile(r"Caused by|During handling of|The above exception|.{0,60}\b(DETAIL|HINT|STATEMENT|CONTEXT):  ")
_FAILURE = re.compile(
    r"(?i:(?<![\w/.=-])(error|exception|fatal|panic|fail(ed|ure|s)?|cannot|can't|could ?n[o']t|unable to|denied|refused"
    r"|rejected|timed out|not (found|allowed|permitted)|does ?n[o']t exist|no such|too (large|many|long)|invalid"
    r"|unauthorized|forbidden|unknown (database|column|host)|out of memory|exceeded|unreachable|killed"
    r"|not (enabled on|authori[sz]ed)|(status( code)?|returned|HTTP)[ =:]+50[0234])(?![\w/-]|\.\w))"
    r"|\w(Error|Exception)\b|\bE(CONN[A-Z]+|NOENT|ACCES|NOSPC|MFILE|NOTFOUND|TIMEDOUT|ROFS)\b"
)
"""Words of failure, which make an error of a line that states no level."""
_NO_FAILURE = re.compile(
    r"(?i)(?<![=:])\b(0( \w+)?|no|without|zero) (error|fail|reject|invalid|denied|refused|timed out)\w*"
    r"|\b(error|failure) (rate|ratio|budget|count|log|page|handl|report|track|threshold)\w*"
    r"|(squared?|absolute|standard|training|validation|test) error:? [\d.]+|not found in (the )?cache"
    r"|\b(error|fail|reject|refused|denied|invalid)\w*([ _]\w+)?\"?[=:] ?(0(\.0+)?(?![\w.])|<?nil|null|none|false)"
)
_QUOTED_DATA = re.compile(r'(?<=\w )"[^"]*"')
"""A value in a sentence, such as a title, as opposed to the message in ``msg="…"``."""
_TALLY = re.compile(r"(?i)\b\d+ (errors?|fail\w+|invalid|rejected)|\b(errors?|fail\w+|invalid|rejected)[=:] ?\d+")
_GOOD_TALLY = re.compile(
    r"(?i)\b(ok|succe\w+|processed|sent|done)[=: ]+[1-9]|\b[1-9]\d* (ok|succe|processed|sent|passed)"
)
"""A summary that counts successes beside its failures is no error."""
_SUCCESS = re.compile(
    r"(?i)(?<!not )(?<!\b0 )\b(succe(ss|ss?ful(ly)?|eded)|ok|processed|completed|done|saved|stored|(re)?connected"
    r"|recovered|finished|delivered|handled|served|created|published|logged in)\b(?![=:] ?0\b)"
)
_WELL_KNOWN = re.compile(
    "|".join(known.pattern.pattern for known in SIGNATURES if known.warns_while_running), re.IGNORECASE
)
READY = re.compile(
    r"(?i)(?<!not )\b(listen(ing)?|ready|started|running on|serving|established|startup complete|(re)?connected)\b"
)
_SAME_WRITE_SECONDS = 0.05
_BURST_SECONDS = 0.5
_MAX_EXCERPT = 6


class Request(NamedTuple):
    """A request in an access log. ``is_probe`` marks health checks, scrapes, and successes without a path."""

    method: str
    path: str
    status: int
    is_probe: bool


@dataclass(slots=True)
class Record:
    """One logged occurrence. ``message`` is its first line, or the exception with which its stack trace ends.

    ``level`` is the one that it states. A record that states none is an error if it has words of failure.
    """

    time: float
    message: str
    level: Level = ""
    request: Request | None = None
    has_trace: bool = False
    excerpt: list[str] = field(default_factory=list)
    is_failure: bool = False
    """Whether it is an error, or a warning with words of failure."""


def parse_records(lines: Iterable[tuple[float, str]]) -> list[Record]:
    """Group lines, each with its Unix time, into records."""
    parser = _Parser()
    for time, line in lines:
        if (text := without_colours(line)).strip():
            parser.feed(time, text)
    return parser.records


def reports_success(message: str) -> bool:
    """Whether a message says that some work succeeded, and not that it ended with a failure."""
    return bool(_SUCCESS.search(message)) and not _FAILURE.search(_without_counters(message))


def _without_counters(message: str) -> str:
    text = _NO_FAILURE.sub("", message[:400])
    return _TALLY.sub("", text) if _GOOD_TALLY.search(text) else text


class _Parser:
    """Joins the lines of stack traces to the record that they belong to."""

    def __init__(self) -> None:
        self.records: list[Record] = []
        self._in_python_frames = self._is_chained = self._has_exception = False
        self._frame = ""
        self._time = 0.0

    def feed(self, time: float, line: str) -> None:
        last = self.records[-1] if self.records else None
        is_near = last is not None and (last.is_failure or last.level == "warning") and time - last.time <= 2
        if line.lstrip(" +|").removeprefix("Exception Group ").startswith(PYTHON_TRACEBACK):
            if not (last and is_near and (self._is_chained or not last.has_trace or line[0].isspace())):
                self.records.append(last := Record(time, line, excerpt=[line], is_failure=True))
            last.has_trace = last.is_failure = self._in_python_frames = True
            self._is_chained = False
        elif last and (line[0].isspace() or _LINK.match(line) or FRAME.match(line)):
            self._continue(last, line)
        elif last and self._in_python_frames and not _request(line):
            self._in_python_frames = False
            self._name(last, line)
        elif not line[0].isspace():
            self._begin(last if is_near else None, _record(time, line))
        self._time = time

    def _continue(self, record: Record, line: str) -> None:
        self._is_chained = self._is_chained or line.startswith(PYTHON_CHAIN)
        if FRAME.match(line):
            record.has_trace = True
            self._in_python_frames |= record.message.endswith(PYTHON_TRACEBACK)  # after a logger's prefix
            record.is_failure = record.is_failure or record.level != "info"
            if "File " in line and not re.search(r"-packages/|/lib/python|<frozen|/otel-auto-instrumentation", line):
                self._frame = line  # the innermost frame of the application's own code
            elif "File " not in line and len(record.excerpt) < 3:
                record.excerpt.append(line)
        elif record.is_failure and not self._in_python_frames and (exception := EXCEPTION.match(line)):
            self._name(record, exception[1])
        elif record.is_failure and not record.has_trace and len(record.excerpt) < 3:
            record.excerpt.append(line)

    def _begin(self, previous: Record | None, record: Record) -> None:
        """Add a record, unless it is the exception of the ``previous`` one, or the rest of that one's message."""
        line = record.excerpt[0]
        if previous and record.time - previous.time <= _BURST_SECONDS and not record.request:
            is_exception = bool(EXCEPTION.match(line))
            if is_exception and not (previous.has_trace or self._has_exception) and previous.level:
                self._name(previous, line)
                return
            is_own = (
                is_exception or record.level or _TIMESTAMP.match(line) or _SUCCESS.search(line) or READY.search(line)
            )
            if previous.has_trace and not is_own and record.time - self._time <= _SAME_WRITE_SECONDS:
                previous.excerpt += [line] if line.startswith("[SQL") and len(previous.excerpt) < _MAX_EXCERPT else []
                return
        self._in_python_frames = self._is_chained = False
        self._has_exception = bool(EXCEPTION.match(line))
        self._frame = ""
        self.records.append(record)

    def _name(self, record: Record, exception: str) -> None:
        record.message = exception
        self._has_exception = True
        record.excerpt = [*record.excerpt[:1], *filter(None, [self._frame]), exception]


def _record(time: float, line: str) -> Record:
    if line.startswith("{") and (record := _structured(time, line)):
        return record
    line = line[:1000]
    level = _level(severity_of_line(line) or None)
    stamp = _TIMESTAMP.match(line)
    return _classified(Record(time, line[stamp.end() :] if stamp else line, level, _request(line), excerpt=[line]))


def _classified(record: Record) -> Record:
    if record.request and record.request.status < 400:
        return record
    if record.level == "error":
        record.is_failure = True
    elif record.level != "info" and not record.request:
        text = _without_counters(record.message)
        record.is_failure = bool(_FAILURE.search(_QUOTED_DATA.sub("", text)) or _WELL_KNOWN.search(text))
    return record


def _level(severity: int | None) -> Level:
    if severity is None:
        return ""
    return "error" if severity >= ERROR else "warning" if severity >= WARN else "info"


def _request(line: str) -> Request | None:
    request = request_in(line)
    has_route = request and request[1][:1] in ("", "/")  # unlike Apache's own "OPTIONS *"
    return _request_of(*request, line) if request and has_route else None


def _request_of(method: str, target: str, status: int, line: str) -> Request:
    path = target.partition("?")[0][:200]  # a query may hold a token
    may_be_probe = not path and status < 400
    return Request(method, path, status, may_be_probe or bool(_PROBER.search(line)))


def _structured(time: float, line: str) -> Record | None:
    """Return the record of a JSON line, by the field names of the usual logging libraries."""
    try:
        document = orjson.loads(line)
    except orjson.JSONDecodeError:
        return None
    nested = {key: value for inner in document.values() if isinstance(inner, dict) for key, value in inner.items()}

    def first(*names: str) -> Any:
        values = (source.get(name) for source in (document, nested) for name in names)
        return next((value for value in values if value and isinstance(value, str | int)), "")

    error = document.get("error") or document.get("err")
    detail = error.get("message", "") if isinstance(error, dict) else error
    trace = str(first("exception", "exc_info", "stack_trace", "stack", "stacktrace")).strip().split("\n")
    detail = detail or (trace[-1] if trace[0].startswith(PYTHON_TRACEBACK) else trace[0])
    parts = (str(first("msg", "message", "event", "Message", "@m")), str(detail or ""))
    message = ": ".join(dict.fromkeys(filter(None, parts)))[:1000]
    severity = severity_of_fields(document)
    level = _level(severity_of_fields(nested) if severity is None else severity)
    status = str(first("status", "status_code", "statusCode", "response_code"))
    request = _request(message)
    if re.fullmatch(r"[1-5]\d\d", status) and (
        path := first("path", "url", "uri", "route") or first("res", "responseTime")
    ):
        request = _request_of(str(first("method")), path if isinstance(path, str) else "", int(status), line)
    record = _classified(Record(time, message, level, request, len(trace) > 1, [line[:1000]]))
    record.is_failure = record.is_failure or (not level and bool(detail))
    return record
