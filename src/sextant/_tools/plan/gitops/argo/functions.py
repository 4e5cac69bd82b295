"""The functions of an ApplicationSet's Go templates: Argo CD's own, and the commonly used ones of Sprig.

A function raises for arguments with which Go fails or may give another result, so that the template is not checked.
"""

import base64
import hashlib
import math
import posixpath
import re
from collections.abc import Callable
from itertools import filterfalse, islice
from typing import Any

import orjson

from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.formats.regex import Regex
from sextant._shared.promlib.templates.errors import CallError
from sextant._shared.promlib.templates.executor import MAX_OUTPUT
from sextant._shared.promlib.templates.functions import BUILTIN
from sextant._shared.promlib.templates.printf import sprintf, text_of

_REPEATING_VERB = re.compile(r"%[-+# 0-9.]*?(\d{3}|[*\[])")
_PLAIN_WORDS = re.compile(r"[A-Z]?[a-z]++(?:(?:[-_ ][A-Z]?|[A-Z])[a-z]++)*+")
_KINDS = {"map": dict, "slice": list, "string": str, "bool": bool, "invalid": type(None)}
"""Numbers are left out: Go reads those of JSON as floats."""


class _Parts(dict[str, str]):
    """The result of ``split``, in which ``index`` finds "" for a missing key."""


def normalize(name: str) -> str:
    return re.sub(r"[^-a-z0-9.]", "-", name.lower())[:253].strip("-.")


def _index(value: Any, *keys: Any) -> Any:
    for key in keys:
        is_json = isinstance(value, dict) and not isinstance(value, _Parts)
        value = value.get(key) if is_json else BUILTIN["index"](value, key)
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


def _to_raw_json(value: Any) -> str:
    return orjson.dumps(value, option=orjson.OPT_SORT_KEYS).decode()


def _to_json(value: Any) -> str:
    return re.sub(r"[<>&]", lambda found: f"\\u{ord(found[0]):04x}", _to_raw_json(value))


def _of[T](kind: type[T], value: object) -> T:
    if not isinstance(value, kind):
        raise TypeError(kind)
    return value


def _texts(items: Any) -> list[str]:
    return [_of(str, item) for item in _of(list, items)]


def _to_strings(items: Any) -> list[str]:
    return [text_of(item) for item in _of(list, items) if item is not None]


def _ascii(text: str) -> str:
    if not text.isascii():
        raise CallError("only ASCII is supported")
    return text


def _integer(value: Any) -> int:
    if isinstance(value, str) and not re.fullmatch(r"0|-?[1-9][0-9]*", value):
        raise CallError("only decimal integers are supported")
    if abs(number := int(value or 0)) >= 1 << 63:
        raise CallError("the number is too large")
    return number


def _arithmetic(operation: Callable[[list[int]], int]) -> Callable[..., int]:
    return lambda first, *others: _integer(operation([_integer(value) for value in (first, *others)]))


def _repeat(count: int, text: str) -> str:
    if count < 0:
        raise CallError("negative count")
    _bounded(count * len(text))
    return _of(str, text) * count


def _substring(start: int, end: int, text: str) -> Any:
    is_open = start >= 0 and not 0 <= end <= len(text)
    return BUILTIN["slice"](_ascii(text), max(start, 0), len(text) if is_open else end)


def _lower_words(separator: str, text: str) -> str:
    if not _PLAIN_WORDS.fullmatch(text):
        raise CallError("only words of letters are supported")
    return separator.join(re.findall(r"[A-Z]?[a-z]+", text)).lower()


def _split(separator: str, count: int, text: str) -> _Parts:
    parts = text.split(separator, count - 1) if count else []
    return _Parts({f"_{number}": part for number, part in enumerate(parts)})


def _clean(path: str) -> str:
    return posixpath.normpath(re.sub(r"^/+", "/", path))


def _regex(pattern: str, text: str) -> Regex:
    regex = Regex(pattern)
    if regex.program_size * len(text) ** 2 > MAX_OUTPUT * 100:  # at worst, each match takes a pass over the text
        raise CallError("the pattern and the text are too long")
    return regex


def _regex_replace(pattern: str, text: str, template: str) -> str:
    _bounded((len(text) + 1) * len(template))
    return _regex(pattern, text).replace_all(text, _of(str, template))


def _regex_find_all(pattern: str, text: str, count: int) -> list[str]:
    return list(islice(_regex(pattern, text).find_all(text), None if count < 0 else count))


def _regex_split(pattern: str, text: str, count: int) -> list[str]:
    if "" in _regex_find_all(pattern, text, -1):
        raise CallError("empty matches are not supported")
    cuts = islice(Regex(pattern).spans(text), count - 1 if count > 0 else None)
    edges = [0, *(edge for cut in cuts for edge in cut), len(text)] if count else []
    return [text[start:end] for start, end in zip(edges[::2], edges[1::2], strict=True)]


def _equal(first: Any, *others: Any) -> bool:
    """Whether ``first`` equals any of the others, as Go's ``eq``. A missing value can be compared with anything."""
    return any(first is other if None in (first, other) else BUILTIN["eq"](first, other) for other in others)


FUNCTIONS: dict[str, Callable[..., Any]] = {
    **BUILTIN,
    "add": _arithmetic(sum),
    "add1": lambda value: _integer(_integer(value) + 1),
    "all": lambda *values: all(values),
    "any": lambda *values: any(values),
    "append": lambda items, item: [*_of(list, items), item],
    "atoi": lambda text: _integer(re.sub(r"^0+(?=[0-9])", "", text)),
    "b64dec": lambda text: base64.b64decode(text, validate=True).decode(),
    "b64enc": lambda text: base64.b64encode(text.encode()).decode(),
    "base": lambda path: posixpath.basename(path.rstrip("/")) or path[:1] or ".",
    "cat": lambda *values: _join(" ", list(values)),
    "clean": _clean,
    "coalesce": lambda *values: next(filter(None, values), None),
    "compact": lambda items: list(filter(None, _of(list, items))),
    "concat": lambda *lists: [item for items in lists for item in _of(list, items)],
    "contains": lambda part, text: str.__contains__(text, part),
    "default": lambda default, value=None: value or default,
    "dict": lambda *pairs: dict(zip(map(text_of, pairs[::2]), pairs[1::2], strict=True)),
    "dig": _dig,
    "dir": lambda path: _clean(posixpath.dirname(path)),
    "empty": lambda value: not value,
    "eq": _equal,
    "ext": lambda path: "".join(name.rpartition(".")[1:]) if "." in (name := posixpath.basename(path)) else "",
    "first": lambda items: next(iter(items), None),
    "get": lambda mapping, key: mapping.get(key, ""),
    "has": lambda item, items: item in (items or ()),
    "hasKey": lambda mapping, key: key in (mapping or ()),
    "hasPrefix": lambda prefix, text: text.startswith(prefix),
    "hasSuffix": lambda suffix, text: text.endswith(suffix),
    "indent": _indent,
    "index": _index,
    "initial": lambda items: _of(list, items)[:-1],
    "int": _integer,
    "isAbs": lambda path: path.startswith("/"),
    "join": _join,
    "kebabcase": lambda text: _lower_words("-", text),
    "keys": lambda *mappings: sorted(key for mapping in mappings for key in _of(dict, mapping)),
    "kindIs": lambda kind, value: isinstance(value, _of(type, _KINDS.get(kind))),
    "last": lambda items: next(reversed(items), None),
    "list": lambda *items: list(items),
    "lower": str.lower,
    "max": _arithmetic(max),
    "min": _arithmetic(min),
    "mul": _arithmetic(math.prod),
    "ne": lambda left, right: not _equal(left, right),
    "nindent": lambda width, text: "\n" + _indent(width, text),
    "normalize": normalize,
    "nospace": lambda text: re.sub(r"\s", "", _ascii(text), flags=re.ASCII),
    "omit": lambda mapping, *keys: {key: mapping[key] for key in sorted(mapping.keys() - keys)},
    "pick": lambda mapping, *keys: {key: mapping[key] for key in sorted(mapping.keys() & keys)},
    "pluck": lambda key, *mappings: [mapping[key] for mapping in mappings if key in _of(dict, mapping)],
    "prepend": lambda items, item: [item, *_of(list, items)],
    "printf": _printf,
    "quote": lambda *values: " ".join(quote(text_of(value)) for value in values if value is not None),
    "regexFind": lambda pattern, text: "".join(_regex_find_all(pattern, text, 1)),
    "regexFindAll": _regex_find_all,
    "regexMatch": lambda pattern, text: _regex(pattern, text).search(text),
    "regexQuoteMeta": lambda text: re.sub(r"[\\.+*?()|\[\]{}^$]", r"\\\g<0>", text),
    "regexReplaceAll": _regex_replace,
    "regexReplaceAllLiteral": lambda pattern, text, new: _regex_replace(pattern, text, new.replace("$", "$$")),
    "regexSplit": _regex_split,
    "repeat": _repeat,
    "replace": _replace,
    "rest": lambda items: _of(list, items)[1:],
    "reverse": lambda items: _of(list, items)[::-1],
    "sha1sum": lambda text: hashlib.sha1(text.encode(), usedforsecurity=False).hexdigest(),
    "sha256sum": lambda text: hashlib.sha256(text.encode()).hexdigest(),
    "slice": lambda items, *bounds: BUILTIN["slice"](_of(list, items), *bounds) if items != [] else None,
    "snakecase": lambda text: _lower_words("_", text),
    "sortAlpha": lambda items: sorted(_to_strings(items)),
    "split": lambda separator, text: _split(separator, -1, text),
    "splitList": lambda separator, text: text.split(separator),
    "splitn": _split,
    "squote": lambda *values: " ".join(f"'{text_of(value)}'" for value in values if value is not None),
    "sub": lambda left, right: _integer(_integer(left) - _integer(right)),
    "substr": _substring,
    "ternary": lambda yes, no, condition: yes if condition else no,
    "title": lambda text: re.sub(r"\b[a-z]", lambda first: first[0].upper(), _ascii(text)),
    "toJson": _to_json,
    "toRawJson": _to_raw_json,
    "toString": text_of,
    "toStrings": _to_strings,
    "toYaml": lambda value: yamlio.dump(value).removesuffix("\n"),
    "trim": str.strip,
    "trimAll": lambda characters, text: text.strip(characters),
    "trimPrefix": lambda prefix, text: text.removeprefix(prefix),
    "trimSuffix": lambda suffix, text: text.removesuffix(suffix),
    "trunc": lambda length, text: text[length:] if length < 0 else text[:length],
    "uniq": lambda items: list(dict.fromkeys(_texts(items))),
    "upper": str.upper,
    "without": lambda items, *others: list(filterfalse(set(others).__contains__, _texts(items))),
}
_ALIASES = {"int64": "int", "osBase": "base", "osDir": "dir", "osExt": "ext", "push": "append", "tuple": "list"}
_WITH_MUST = re.compile(
    r"regex(?!Quote).*|to.*Json|append|compact|first|has|initial|last|prepend|rest|reverse|uniq|without"
)
"""These have a twin such as ``mustFirst``, which differs only in how it fails."""
FUNCTIONS |= {alias: FUNCTIONS[name] for alias, name in _ALIASES.items()}
FUNCTIONS |= {f"must{name[0].upper()}{name[1:]}": FUNCTIONS[name] for name in filter(_WITH_MUST.fullmatch, FUNCTIONS)}
