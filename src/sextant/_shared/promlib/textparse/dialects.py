"""The differences between the text format and OpenMetrics: series syntax, metadata, timestamps, exemplars and EOF."""

import re
from dataclasses import dataclass
from typing import Final

import numpy as np

from sextant._shared.promlib.textparse.columns import ExpositionError, Floats
from sextant._shared.promlib.textparse.series_parser import family_name, shown

_NAME: Final = rb"[a-zA-Z_:][a-zA-Z0-9_:]*+"
_QUOTED: Final = rb'"(?:[^"\\]++|\\.)*+"'
_BRACES: Final = rb'\{(?:[^"{}]++|' + _QUOTED + rb")*+\}"
_NUL_END: Final = re.compile(rb"^[ \t]*+(?:#(?![ \t])[^\n\0]*+)?+\0", re.MULTILINE)
"""A NUL byte where Prometheus' text parser takes it for the end of the input. Elsewhere it is text, or an error."""
_UNCLOSED: Final = rb"^[ \t]*+(?:" + _NAME + rb')?+[ \t]*+\{(?:[^"{}\\\n]++|"(?:[^"\\]++|\\.)*+")*+'
_OPEN_QUOTE: Final = re.compile(_UNCLOSED + rb'"')
_SERIES: Final = re.compile(_UNCLOSED + rb"\}", re.MULTILINE)
_TEXT_TYPES: Final = frozenset({"counter", "gauge", "histogram", "summary", "untyped"})
_OPENMETRICS_TYPES: Final = frozenset(
    {"counter", "gauge", "histogram", "gaugehistogram", "summary", "info", "stateset", "unknown"}
)


def ends_in_quotes(line: bytes) -> bool:
    """Whether a line ends inside a quoted label value or name."""
    return _OPEN_QUOTE.match(line) is not None


def escape_line_breaks(body: bytes) -> bytes:
    """Escape the raw line breaks in quoted label values and names, so that each sample has one line."""
    return _SERIES.sub(lambda series: series[0].replace(b"\n", b"\\n"), body)


@dataclass(frozen=True, slots=True)
class MetadataLine:
    """A parsed ``# HELP``, ``# TYPE`` or ``# UNIT`` line: the keyword, the metric family's name and the text."""

    keyword: str
    family: str
    text: str


@dataclass(frozen=True, slots=True)
class Dialect:
    """The syntax of one text exposition format: Prometheus text or OpenMetrics.

    The regular expression ``head`` matches a sample line up to its value, ``metadata`` matches a HELP, TYPE or UNIT
    line, and ``remark`` matches a comment.
    """

    head: re.Pattern[bytes]
    metadata: re.Pattern[bytes]
    remark: re.Pattern[bytes]
    types: frozenset[str]
    milliseconds: float
    """Milliseconds per timestamp unit."""
    end: bytes = b""
    """The required last line, if the format has one."""
    has_exemplars: bool = False
    allows_line_breaks: bool = False
    """Whether a quoted label value may contain a raw line break."""

    def content(self, body: bytes) -> bytes:
        """Return a scrape response's newline-terminated lines, without OpenMetrics' final ``# EOF``.

        Raises:
            ExpositionError: the format's end marker is missing, so the body may be truncated.

        """
        if not self.end:
            if b"\0" in body and (nul := _NUL_END.search(body)):
                body = body[: nul.start()]
            return body + b"\n" if body and not body.endswith(b"\n") else body
        text = body.removesuffix(b"\n")
        if not text.endswith(self.end) or text[-len(self.end) - 1 : -len(self.end)] not in (b"", b"\n"):
            raise ExpositionError("data does not end with # EOF")
        return text[: -len(self.end)]

    def takes_times(self, times: Floats | None) -> bool:
        """Whether all sample timestamps, in the format's own unit, fit in 64 bits of milliseconds.

        Where the unit is milliseconds they must also be integers, which catches seconds given by mistake. None means no
        timestamps.
        """
        if times is None:
            return True
        if not (abs(times) < 2.0**63 / self.milliseconds).all():
            return False
        return self.milliseconds != 1 or bool((np.floor(times) == times).all())

    def line_of_metadata(self, line: bytes) -> MetadataLine | None:
        """Parse a ``# HELP``, ``# TYPE`` or ``# UNIT`` line. Return None for a comment or blank line.

        Raises:
            ExpositionError: the line is invalid.

        """
        match = self.metadata.fullmatch(line)
        if match is None:
            if self.remark.fullmatch(line) is None:
                reason = "expected a valid start token" if line[:1] in b"#{" else "expected value after metric"
                if self.end and line == self.end:
                    reason = "unexpected data after # EOF"
                raise ExpositionError(f"{reason} while parsing: {shown(line)}")
            return None
        try:
            text = (match[3] or b"").decode()
            found = MetadataLine(match[1].decode(), family_name(match[2].decode()), text)
        except UnicodeDecodeError as exc:
            raise ExpositionError(f"help text {shown(line)} is not a valid utf8 string") from exc
        if found.keyword == "TYPE" and found.text not in self.types:
            raise ExpositionError(f'invalid metric type "{found.text}" while parsing: {shown(line)}')
        if found.keyword == "UNIT" and found.text and not found.family.endswith(f"_{found.text}"):
            raise ExpositionError(f'unit "{found.text}" not a suffix of metric "{found.family}"')
        return found


TEXT: Final = Dialect(
    head=re.compile(
        rb"[ \t]*+(?:" + _NAME + rb"(?:[ \t]*+" + _BRACES + rb"[ \t]*+|[ \t]++)|" + _BRACES + rb"[ \t]*+)(?=[^ \t])",
        re.DOTALL,
    ),
    metadata=re.compile(rb"[ \t]*+#[ \t]++(HELP|TYPE)[ \t]++(" + _NAME + rb"|" + _QUOTED + rb")(?:.(.*))?", re.DOTALL),
    remark=re.compile(rb"[ \t]*+(?:#(?![ \t]++(?:HELP|TYPE)[ \t]).*)?+", re.DOTALL),
    types=_TEXT_TYPES,
    milliseconds=1.0,
    allows_line_breaks=True,
)
"""Prometheus' text format, 0.0.4 and 1.0.0."""

OPENMETRICS: Final = Dialect(
    head=re.compile(rb"(?:" + _NAME + rb"(?:" + _BRACES + rb")?+|" + _BRACES + rb") (?=[^ ])", re.DOTALL),
    metadata=re.compile(rb"# (HELP|TYPE|UNIT) (" + _NAME + rb"|" + _QUOTED + rb") (.*)", re.DOTALL),
    remark=re.compile(rb"(?!)"),
    types=_OPENMETRICS_TYPES,
    milliseconds=1000.0,
    end=b"# EOF",
    has_exemplars=True,
)
"""OpenMetrics 0.0.1 and 1.0.0."""
