"""The types of JSON documents, and a parser that reports duplicate keys."""

import re
from collections.abc import Callable, Container, Mapping
from contextlib import suppress
from json import loads as standard_loads
from typing import Any

import orjson

from sextant._shared.foundation.errors import SextantError

JSONObject = dict[str, Any]
JSONMapping = Mapping[str, Any]
"""A JSON object that is only read."""

_ESCAPED_COLON = re.compile(rb"\\u003[aA]")


class JSONError(SextantError):
    """The text is not valid JSON. The message gives the position."""


def loads_strict(data: bytes, *, checkpoint: Callable[[], None] = lambda: None) -> tuple[Any, list[str]]:
    """Parse JSON; also return the paths (``spec.containers[0].image``) of duplicate keys, whose last value counts.

    ``checkpoint`` is called between the steps of the work.

    Raises:
        JSONError: the text is not JSON.

    """
    try:
        value = orjson.loads(data)
    except orjson.JSONDecodeError as exc:
        raise JSONError(str(exc)) from exc
    checkpoint()
    with suppress(orjson.JSONEncodeError):  # orjson reads deeper nesting than it writes
        written = orjson.dumps(value)
        # A key that was dropped takes its colon along, and only an escaped colon could make up for that.
        if written == data or (written.count(b":") == data.count(b":") and not _ESCAPED_COLON.search(data)):
            return value, []
    try:
        return value, _duplicate_paths(data, checkpoint)
    except RecursionError:
        raise JSONError("exceeded max depth") from None


def without_nulls(value: Any, verbatim: Container[str] = ()) -> Any:
    """Return a copy of a JSON value without the object fields that are null, except inside ``verbatim`` fields."""
    if isinstance(value, dict):
        return {
            key: item if key in verbatim else without_nulls(item, verbatim)
            for key, item in value.items()
            if item is not None
        }
    return [without_nulls(item, verbatim) for item in value] if isinstance(value, list) else value


class _Pairs(list[tuple[str, Any]]):
    """A JSON object as a list of key-value pairs, which preserves duplicate keys."""


def _duplicate_paths(data: bytes, checkpoint: Callable[[], None]) -> list[str]:
    found: dict[str, None] = {}
    stack: list[tuple[str, Any]] = [("", standard_loads(data, object_pairs_hook=_Pairs))]
    while stack:
        checkpoint()
        path, node = stack.pop()
        if isinstance(node, _Pairs):
            seen: set[str] = set()
            for key, child in node:
                checkpoint()
                child_path = f"{path}.{key}" if path else key
                if key in seen:
                    found[child_path] = None
                seen.add(key)
                stack.append((child_path, child))
        elif isinstance(node, list):
            stack.extend((f"{path}[{index}]", child) for index, child in enumerate(node))
    return sorted(found)
