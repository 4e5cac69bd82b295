"""The functions of an ApplicationSet's Go templates: Argo CD's own, and the commonly used ones of Sprig."""

import base64
import hashlib
import posixpath
import re
from collections.abc import Callable
from typing import Any

import orjson

from sextant.foundation import yamlio
from sextant.foundation.go.quoting import quote
from sextant.prometheus._templates.errors import CallError
from sextant.prometheus._templates.executor import MAX_OUTPUT
from sextant.prometheus._templates.functions import BUILTIN
from sextant.prometheus._templates.printf import sprintf, text_of

_REPEATING_VERB = re.compile(r"%[-+# 0-9.]*?(\d{3}|[*\[])")


def normalize(name: str) -> str:
    return re.sub(r"[^-a-z0-9.]", "-", name.lower())[:253].strip("-.")


def _index(value: Any, *keys: Any) -> Any:
    for key in keys:
        value = value.get(key) if isinstance(value, dict) else BUILTIN["index"](value, key)
    return value


def _dig(*arguments: Any) -> Any:
    *keys, default, value = arguments
    for key in keys:
        if key not in value:
            return default
        value = value[key]
    return value


def _bounded(size: int) -> None:
    if size > MAX_OUTPUT:
        raise CallError(f"the result is longer than {MAX_OUTPUT} characters")


def _replace(old: str, new: str, text: str) -> str:
    _bounded(text.count(old) * len(new))
    return text.replace(old, new)


def _join(separator: str, items: Any) -> str:
    listed = items if isinstance(items, list) else [items]
    _bounded(len(separator) * len(listed))
    return separator.join(text_of(item) for item in listed if item is not None)


def _indent(width: int, text: str) -> str:
    _bounded(width)
    return " " * width + _replace("\n", "\n" + " " * width, text)


def _printf(pattern: str, *values: Any) -> str:
    if _REPEATING_VERB.search(pattern):
        raise CallError("widths above 99 and argument indexes are not supported")
    return sprintf(pattern, values)


def _to_json(value: Any) -> str:
    text = orjson.dumps(value, option=orjson.OPT_SORT_KEYS).decode()
    return re.sub(r"[<>&]", lambda found: f"\\u{ord(found[0]):04x}", text)


def _equal(first: Any, *others: Any) -> bool:
    """Go's ``eq``, which compares a missing value with anything."""
    return any(first is other if None in (first, other) else BUILTIN["eq"](first, other) for other in others)


FUNCTIONS: dict[str, Callable[..., Any]] = {
    **BUILTIN,
    "b64dec": lambda text: base64.b64decode(text, validate=True).decode(),
    "b64enc": lambda text: base64.b64encode(text.encode()).decode(),
    "base": lambda path: posixpath.basename(path.rstrip("/")) or path[:1] or ".",
    "coalesce": lambda *values: next(filter(None, values), None),
    "contains": lambda part, text: str.__contains__(text, part),
    "default": lambda default, value=None: value or default,
    "dict": lambda *pairs: dict(zip(map(text_of, pairs[::2]), pairs[1::2], strict=True)),
    "dig": _dig,
    "dir": lambda path: posixpath.normpath(posixpath.dirname(path)),
    "empty": lambda value: not value,
    "eq": _equal,
    "first": lambda items: next(iter(items), None),
    "get": lambda mapping, key: mapping.get(key, ""),
    "has": lambda item, items: item in (items or ()),
    "hasKey": lambda mapping, key: key in (mapping or ()),
    "hasPrefix": lambda prefix, text: text.startswith(prefix),
    "hasSuffix": lambda suffix, text: text.endswith(suffix),
    "indent": _indent,
    "index": _index,
    "join": _join,
    "last": lambda items: next(reversed(items), None),
    "list": lambda *items: list(items),
    "lower": str.lower,
    "ne": lambda left, right: not _equal(left, right),
    "nindent": lambda width, text: "\n" + _indent(width, text),
    "normalize": normalize,
    "printf": _printf,
    "quote": lambda *values: " ".join(quote(text_of(value)) for value in values if value is not None),
    "replace": _replace,
    "sha256sum": lambda text: hashlib.sha256(text.encode()).hexdigest(),
    "splitList": lambda separator, text: text.split(separator),
    "squote": lambda *values: " ".join(f"'{text_of(value)}'" for value in values if value is not None),
    "ternary": lambda yes, no, condition: yes if condition else no,
    "toJson": _to_json,
    "toString": text_of,
    "toYaml": lambda value: yamlio.dump(value).removesuffix("\n"),
    "trim": str.strip,
    "trimAll": lambda characters, text: text.strip(characters),
    "trimPrefix": lambda prefix, text: text.removeprefix(prefix),
    "trimSuffix": lambda suffix, text: text.removesuffix(suffix),
    "trunc": lambda length, text: text[length:] if length < 0 else text[:length],
    "upper": str.upper,
}
