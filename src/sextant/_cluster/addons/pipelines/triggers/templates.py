"""Bindings, which take parameters from an event, and templates, which make objects of them.

A value only ever becomes part of a string, and is not expanded again, so an event cannot change an object's structure.
"""

import re
import uuid
from collections import Counter
from typing import Any

from sextant._cluster.addons.pipelines.triggers.event import Event, TriggerError, canonical, marshal_json
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import jsonpath

_EXPRESSION = re.compile(r"\$\(((?:[^()]|\([^()]*+\))*+)\)")
_VARIABLE = re.compile(r"\$\((?:uid|tt\.params\.([^()]++))\)")


def check_bindings(params: list[JSONObject]) -> None:
    for name, count in Counter(param["name"] for param in params).items():
        if count > 1:
            raise TriggerError(f"duplicate param name: {name}")
    for param in params:
        for expression in _EXPRESSION.findall(param["value"]):
            _path(expression)


def check_template(template: JSONObject) -> None:
    if not (resources := template.get("resourcetemplates")):
        raise TriggerError("resourcetemplates: expected at least one")
    for index, resource in enumerate(resources):
        if not all(isinstance(resource.get(key), str) for key in ("apiVersion", "kind")):
            raise TriggerError(f"resourcetemplates[{index}]: missing apiVersion or kind")
        metadata = resource.get("metadata")
        if not isinstance(metadata, dict) or not isinstance(metadata.get("labels") or {}, dict):
            raise TriggerError(f"resourcetemplates[{index}]: metadata and its labels must be objects")
    render(template, {param["name"]: "" for param in template.get("params", ())})


def bind(params: list[JSONObject], template: JSONObject, event: Event, extensions: JSONObject) -> dict[str, str]:
    """Return the values of a template's parameters. Its default stands in for a path that the event lacks."""
    check_bindings(params)
    headers = {name: ",".join(values) for name, values in event.header_lists.items()}
    document = {"body": event.body, "header": headers, "extensions": extensions, "context": {"eventID": event.id}}
    defaults = {param["name"]: param["default"] for param in template.get("params", ()) if "default" in param}

    def value_of(param: JSONObject) -> str:
        def text(use: re.Match[str]) -> str:
            try:
                (found,) = _path(use[1]).results(document)
            except (jsonpath.JSONPathError, ValueError) as problem:
                if param["name"] in defaults:
                    return str(defaults[param["name"]])
                raise TriggerError(f"param {param['name']!r}: the event has no {use[0]}: {problem}") from problem
            return _text(found[0] if len(found) == 1 else found)

        return _EXPRESSION.sub(text, param["value"])

    return defaults | {param["name"]: value_of(param) for param in params}


def render(template: JSONObject, values: dict[str, str]) -> list[JSONObject]:
    """Return a template's objects, with ``$(tt.params.NAME)`` and ``$(uid)`` replaced.

    As in Tekton, ``$(`` in a value is written as ``$$(``, which Kubernetes does not expand in a container's arguments.
    """
    uid = str(uuid.uuid4())

    def text(use: re.Match[str]) -> str:
        if use[1] and use[1] not in values:
            raise TriggerError(f"{use[0]} is not declared, or has neither a binding nor a default")
        return values[use[1]].replace("$(", "$$(") if use[1] else uid

    def fill(node: Any) -> Any:
        if isinstance(node, dict):
            return {fill(key): fill(value) for key, value in node.items()}
        if isinstance(node, list):
            return [*map(fill, node)]
        return _VARIABLE.sub(text, node) if isinstance(node, str) else node

    return [*map(fill, template.get("resourcetemplates", ()))]


def _text(value: Any) -> str:
    """Return a string as it is, and any other value in JSON, with sorted keys as Go writes it."""
    return value if isinstance(value, str) else marshal_json(value)


def _path(expression: str) -> jsonpath.Template:
    if expression.startswith("header."):
        expression = f"header.{canonical(expression.removeprefix('header.'))}"
    try:
        return jsonpath.compile_template(jsonpath.relaxed(expression), allow_missing=False)
    except jsonpath.JSONPathError as problem:
        raise TriggerError(f"$({expression}) is not a JSONPath: {problem}") from problem
