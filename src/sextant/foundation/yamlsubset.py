"""A fast path for the subset of YAML in which programs write kubeconfigs: block style, one scalar to a line.

Importing PyYAML takes a tenth of a command such as ``sextant get``. This reader either returns exactly what
``yamlio.load`` would, or declines. It reports no errors, so ``yamlio`` alone decides what is valid.
"""

import re
from collections import deque
from typing import Any

from sextant.foundation.yamlscalars import resolve_scalar

_LINE = re.compile(
    r" {0,40}(?P<dash>- )?"
    r"(?:(?P<key>[A-Za-z][\w.-]{0,99}):(?: |$))?"
    r'(?P<value>-{0,2}[\w/][!-~]*(?<!:)|"[\w ./:-]*"|\{\}|\[\]|)'
)
_ITEM = "-"

_Entries = deque[tuple[int, str, str]]
"""For each entry of a mapping or sequence: its column, its key or ``_ITEM``, and the value on its line, if any."""


def try_load(data: bytes) -> dict[str, Any] | list[Any] | None:
    """Return the document in ``data``, or None if it needs the full parser."""
    try:
        entries = _scan(data.decode("ascii"))
        document = _collection(entries) if entries else None
    except ValueError:
        return None
    return None if entries else document


def _scan(text: str) -> _Entries:
    entries: _Entries = deque()
    for line in filter(None, text.split("\n")):
        match = _LINE.fullmatch(line)
        if match is None or not (match["dash"] or match["key"]):
            raise ValueError("not a simple entry")
        if match["dash"]:
            entries.append((match.start("dash"), _ITEM, "" if match["key"] else match["value"]))
        if match["key"]:
            entries.append((match.start("key"), match["key"], match["value"]))
    return entries


def _collection(entries: _Entries) -> dict[str, Any] | list[Any]:
    """Consume the mapping or sequence that the first entry belongs to."""
    level, keys, values = _level(entries), [], []
    while _level(entries) == level:
        _, key, text = entries.popleft()
        keys.append(key)
        values.append(_collection(entries) if not text and _level(entries) > level else _scalar(text))
    if keys[0] == _ITEM:
        return values
    if len(set(keys)) < len(keys) or any(_scalar(key) != key for key in keys):
        raise ValueError("a key is repeated, or is not a string")
    return dict(zip(keys, values, strict=True))


def _level(entries: _Entries) -> tuple[int, bool]:
    """Return how deeply the next entry is nested. A sequence may begin in the column of its parent's key."""
    return (entries[0][0], entries[0][1] == _ITEM) if entries else (-1, False)


def _scalar(text: str) -> Any:
    if text in {"{}", "[]"}:
        return {} if text == "{}" else []
    return text[1:-1] if text.startswith('"') else resolve_scalar(text, None, is_plain=True)
