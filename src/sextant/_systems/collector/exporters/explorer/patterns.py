"""Reduces a log record to its pattern: its words without the values that vary from one occurrence to the next."""

import re
from typing import Final

import orjson

from sextant._systems.collector.exporters.explorer.syntax import phrase

PLACEHOLDER: Final = "<*>"
_MAX_CHARACTERS: Final = 300
_MAX_PHRASES: Final = 8
_COLOUR: Final = re.compile(r"\x1b\[[0-9;]*+[A-Za-z]")
_VARIABLE: Final = re.compile(
    r"\b(?:(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun|Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)\b"
    r"|[0-9a-f]{8}-[0-9a-f-]{27}|[\w.+-]{1,64}+@[\w.-]++"
    r'|(?<!\d" )[^\W\d_]*+\d[^\W_]*+)'  # but not the status in an access log
)
_RUN: Final = re.compile(r"<\*>(?:[-:.,/+ ]{1,2}<\*>)+")
_EXCEPTION: Final = re.compile(r"^(?:  \| |Caused by: )?([\w.$]*(?:Error|Exception|Throwable)\b.*)", re.MULTILINE)
_PYTHON_EXCEPTION: Final = re.compile(r"^ .*\n([A-Za-z_][\w.]*(?:: .*)?)$", re.MULTILINE)


def pattern_of(body: str) -> str:
    """Return the pattern of a JSON record's message, or of the first line and the last exception of other records."""
    if body.startswith("{"):
        body = _message(body)
    if "\x1b" in body:
        body = _COLOUR.sub("", body)
    first, _, rest = body.strip().partition("\n")
    exceptions = (_PYTHON_EXCEPTION if "most recent call last" in body else _EXCEPTION).findall(rest) if rest else []
    lines = (_VARIABLE.sub(PLACEHOLDER, line[:_MAX_CHARACTERS].rstrip()) for line in (first, *exceptions[-1:]))
    return _RUN.sub(PLACEHOLDER, "\n".join(lines))


def query_for(pattern: str, example: str) -> str:
    """Return a query for the records that have the constant parts of ``pattern``, as ``example`` spells them."""
    parts = dict.fromkeys(part.strip() for line in pattern.split("\n") for part in line.split(PLACEHOLDER))
    longest = sorted((part for part in parts if len(part) > 2 and part in example), key=len, reverse=True)
    return " ".join(phrase(part) for part in parts if part in longest[:_MAX_PHRASES])


def _message(body: str) -> str:
    try:
        fields = orjson.loads(body)
    except orjson.JSONDecodeError:
        first, _, rest = body.partition("\n")
        return f"{_message(first)}\n{rest}" if rest else body
    message = next((fields[key] for key in ("msg", "message", "event") if isinstance(fields.get(key), str)), None)
    cause = next((fields[key] for key in ("error", "err") if isinstance(fields.get(key), str)), "")
    return body if message is None else f"{message}: {cause}" if cause else message
