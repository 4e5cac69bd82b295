"""The CEL environment of Tekton's ``cel`` interceptor: its variables and its own functions."""

from functools import lru_cache
from typing import Any

import orjson

from sextant._cluster.addons.pipelines.triggers.event import Event, TriggerError, canonical, marshal_json, with_numbers
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._shared.kube.apimachinery import cel
from sextant._shared.kube.apimachinery.cel.functions import Library, joined
from sextant._shared.kube.apimachinery.cel.library.lists import LISTS
from sextant._shared.kube.apimachinery.cel.library.optionals import OPTIONALS
from sextant._shared.kube.apimachinery.cel.library.standard import STANDARD
from sextant._shared.kube.apimachinery.cel.library.strings import STRINGS
from sextant._shared.kube.apimachinery.cel.types import parse_type

_TRIGGERS = Library()
_VARIABLES = dict.fromkeys(("body", "header", "extensions"), parse_type("map<string, dyn>")) | {
    "requestURL": parse_type("string")
}


def _by_length(text: Any, *_: object) -> int:
    return 1 + len(text) // 10


@_TRIGGERS.define("(map<string, dyn>).canonical(string) string")
def _header(headers: dict[str, Any], name: str) -> str:
    values = headers.get(canonical(name))
    return str(values[0]) if isinstance(values, list) and values else ""


@_TRIGGERS.define("(map<string, dyn>).match(string, string) bool")
def _match(headers: dict[str, Any], name: str, value: str) -> bool:
    return _header(headers, name) == value


@_TRIGGERS.define("(string).truncate(int) string")
def _truncate(text: str, length: int) -> str:
    return text[: max(length, 0)]


@_TRIGGERS.define("(string).translate(string, string) string", cost=_by_length)
def _translate(text: str, pattern: str, replacement: str) -> str:
    try:
        return Regex(pattern).replace_all(text, replacement)
    except PatternError as problem:
        raise cel.EvaluationError(str(problem)) from problem


@_TRIGGERS.define("(string).parseJSON() map<string, dyn>", cost=_by_length)
def _parse_json(text: str) -> Any:
    try:
        return with_numbers(orjson.loads(text), float)
    except orjson.JSONDecodeError as problem:
        raise cel.EvaluationError(f"failed to decode in parseJSON: {problem}") from problem


@_TRIGGERS.define("(map<string, dyn>).marshalJSON() string", "(list<dyn>).marshalJSON() string", cost=_by_length)
def _marshal_json(value: Any) -> str:
    try:
        return marshal_json(value)
    except TypeError as problem:
        raise cel.EvaluationError(f"the value has no JSON form: {problem}") from problem


@_TRIGGERS.define("(list<dyn>).first() dyn")
def _first(items: list[Any]) -> Any:
    return items[0] if items else None


@_TRIGGERS.define("(list<dyn>).last() dyn")
def _last(items: list[Any]) -> Any:
    return items[-1] if items else None


# Tekton's first() and last() give the item itself, not an optional.
_FUNCTIONS = joined((STANDARD, STRINGS, LISTS, OPTIONALS)) | _TRIGGERS.overloads


@lru_cache(maxsize=256)
def compiled(source: str) -> cel.Program:
    try:
        return cel.compile_expression(source, _VARIABLES, _FUNCTIONS, mixed_literals=True)
    except cel.CompileError as problem:
        raise TriggerError(f"CEL: {problem}") from problem


def evaluate(source: str, event: Event, extensions: JSONObject) -> Any:
    """Evaluate a filter or an overlay, and return its result as a JSON value. The cost is bounded.

    As in Tekton, every number of the event is a double.
    """
    variables: JSONObject = {"body": event.body_with_doubles, "extensions": with_numbers(extensions, float)}
    variables |= {"header": event.header_lists, "requestURL": event.url}
    try:
        return orjson.loads(_marshal_json(compiled(source).evaluate(variables)))
    except cel.EvaluationError as problem:
        raise TriggerError(f"CEL {source!r:.200}: {problem}") from problem
