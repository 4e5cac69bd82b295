"""Parses a series, ``name{label="value"}`` or ``{"name",label="value"}``, into labels."""

import re
from itertools import pairwise
from typing import Final

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.promlib.model.labels import NAME, Labels, labels_of
from sextant._shared.promlib.textparse.columns import ExpositionError

type Pairs = list[tuple[str, str]]

_ITEM: Final = re.compile(
    r'[ \t]*(?:(?P<bare>[a-zA-Z_][a-zA-Z0-9_]*)|"(?P<quoted>(?:[^"\\]++|\\.)*+)")[ \t]*'
    r'(?:(?P<equal>=)[ \t]*"(?P<value>(?:[^"\\]++|\\.)*+)"[ \t]*)?,?',
    re.DOTALL,
)
_ESCAPE: Final = re.compile(r'\\([\\"n])')


def unescape(text: str) -> str:
    """Unescape backslashes, double quotes and newlines in exposition text. Any other backslash is kept literally."""
    if "\\" not in text:
        return text
    return _ESCAPE.sub(lambda match: "\n" if match[1] == "n" else match[1], text)


def family_name(text: str) -> str:
    """Return the metric family name from a HELP, TYPE or UNIT line, unquoting it if necessary."""
    return unescape(text[1:-1]) if text.startswith('"') else text


def parse_series(text: bytes) -> Labels:
    """Parse a series into sorted labels. Empty values are kept: with ``honor_labels`` they suppress a target label.

    Raises:
        ExpositionError: the text is malformed, or a label name is duplicated.

    """
    name, brace, inner = _decoded(text).partition("{")
    name = name.strip(" \t")
    if not brace:
        return ((NAME, name),)
    pairs = _pairs(inner[:-1], text, may_name=not name)
    if name:
        pairs.append((NAME, name))
    elif not any(key == NAME and value for key, value in pairs):
        raise ExpositionError(f"metric name not set while parsing: {shown(text)}")
    return _checked(pairs, text)


def parse_labels(text: bytes) -> Labels:
    """Parse a label set such as ``{name="value"}`` into sorted labels, leaving out those with empty values."""
    return labels_of(_checked(_pairs(_decoded(text)[1:-1], text, may_name=False), text))


def shown(text: bytes) -> str:
    """Quote and truncate untrusted input for an error message."""
    start = text[:200].decode("utf-8", "replace")
    return quote(f"{start}…" if len(text) > 200 else start)


def _decoded(text: bytes) -> str:
    try:
        return text.decode().strip(" \t")
    except UnicodeDecodeError as exc:
        raise ExpositionError(f"invalid UTF-8 label value: {shown(text)}") from exc


def _pairs(inner: str, text: bytes, *, may_name: bool) -> Pairs:
    """Parse ``inner``, the label pairs between the braces of ``text``, which error messages quote.

    ``may_name`` allows a quoted metric name among them. Pairs without spaces, escapes or quoted names take a fast path.
    """
    if "\\" not in inner and inner.endswith('"'):
        items = inner[:-1].split('",')
        pairs = [(name, value) for name, _, value in [item.partition('="') for item in items]]
        if inner.count('"') == 2 * len(items) and all(name.isidentifier() and name.isascii() for name, _ in pairs):
            return pairs
    return _careful_pairs(inner, text, may_name=may_name)


def _careful_pairs(inner: str, text: bytes, *, may_name: bool) -> Pairs:
    pairs: Pairs = []
    at, end = 0, len(inner.rstrip(" \t"))
    while at < end:
        item = _ITEM.match(inner, at)
        if item is None:
            raise ExpositionError(f"expected label name while parsing: {shown(text)}")
        at = item.end()
        if item["equal"]:
            name = item["bare"] if item["quoted"] is None else unescape(item["quoted"])
            pairs.append((name, unescape(item["value"])))
        elif item["quoted"] is None:
            raise ExpositionError(f"expected equal while parsing: {shown(text)}")
        elif not may_name:
            raise ExpositionError(f"metric name already set while parsing: {shown(text)}")
        else:
            pairs.append((NAME, unescape(item["quoted"])))
            may_name = False
    return pairs


def _checked(pairs: Pairs, text: bytes) -> Labels:
    values = dict(pairs)
    if len(values) != len(pairs):
        names = sorted(name for name, _ in pairs)
        twice = next(name for name, following in pairwise(names) if name == following)
        raise ExpositionError(f'label name "{twice}" is not unique: invalid sample while parsing: {shown(text)}')
    pairs.sort()
    return tuple(pairs)
