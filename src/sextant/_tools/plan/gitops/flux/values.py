"""The values of a HelmRelease: ``valuesFrom`` in its order, and then ``values``."""

import re
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.gitops import files
from sextant._tools.plan.gitops.flux.specs import DataReference, ReleaseSpec
from sextant._tools.plan.gitops.model import RenderError, Scope
from sextant._tools.plan.gitops.secrets import entries_of
from sextant._tools.plan.tools import UnavailableError

_PATH_STEP = re.compile(r"\[([0-9]{1,5})\]|((?:\\.|[^\\.\[])+)")
_ITEM = re.compile(r"(?:\\.|[^\\,])+", re.DOTALL)
_ESCAPE = re.compile(r"\\(.)", re.DOTALL)
_CONSTANTS = {"true": True, "false": False, "null": None}
_LONGEST_PATH = 250


async def values_of(spec: ReleaseSpec, namespace: str, scope: Scope) -> JSONObject:
    """Merge the values. One with a nested ``targetPath`` wins even over ``values``."""
    result: JSONObject = {}
    inline = spec.values
    for source in spec.values_from:
        ref = ObjectRef(source.kind, namespace, source.name)
        found = await (scope.find(ref) if source.optional else scope.require(ref))
        text = entries_of(found).get(source.values_key) if found else None
        if text is None:
            if not source.optional:
                raise RenderError(f"{ref} has no key {source.values_key}")
        elif source.target_path:
            path = _steps(source.target_path)
            value = _assigned(text, source)
            result = _with_value(merged(result, inline), path, value)
            if len(path) > 1 and path[0] in inline:  # Flux writes into the maps that it shares with ``values``
                inline = _with_value(inline, path, value)
        else:
            result = merged(result, files.mapping(text.encode(), f"{source.values_key} of {ref}"))
    return merged(result, inline)


def merged(first: JSONObject, second: JSONObject) -> JSONObject:
    """Merge maps recursively. Nulls stay, since they delete a chart's defaults."""
    return first | {
        key: merged(first[key], value) if isinstance(value, dict) and isinstance(first.get(key), dict) else value
        for key, value in second.items()
    }


def _steps(path: str) -> list[str | int]:
    steps: list[str | int] = [
        int(index) if index else _ESCAPE.sub(r"\1", key) for index, key in _PATH_STEP.findall(path)
    ]
    if len(path) > _LONGEST_PATH or not steps or isinstance(steps[0], int):
        raise RenderError(f"the targetPath {path[:_LONGEST_PATH]!r} is invalid")
    return steps


def _assigned(text: str, source: DataReference) -> object:
    """Read a value as ``helm --set`` does, or as ``--set-string`` if it is in quotes."""
    if source.literal:
        return text
    is_quoted = text[:1] in {"'", '"'} and text[-1] == text[0]
    text = text.strip("'\"") if is_quoted else text
    is_list = text.startswith("{") and text.endswith("}")
    texts = [_ESCAPE.sub(r"\1", item) for item in _ITEM.findall(text[1:-1] if is_list else text)] or [""]
    items = [item if is_quoted else _typed(item) for item in texts]
    if len(items) > 1 and not is_list:
        raise UnavailableError(f"the value for {source.target_path} has a comma, which starts another assignment")
    return items if is_list else items[0]


def _typed(text: str) -> object:
    return int(text) if re.fullmatch(r"0|[-+1-9][0-9]{1,17}|[1-9]", text) else _CONSTANTS.get(text.lower(), text)


def _with_value(container: Any, path: list[str | int], value: object) -> Any:
    if not path:
        return value
    step, *rest = path
    if isinstance(step, str):
        entries = container if isinstance(container, dict) else {}
        return entries | {step: _with_value(entries.get(step), rest, value)}
    items = list(container) if isinstance(container, list) else []
    items += [None] * (step + 1 - len(items))
    items[step] = _with_value(items[step], rest, value)
    return items
