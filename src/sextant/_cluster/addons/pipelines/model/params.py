"""Binding of parameter values, and evaluation of ``when`` expressions."""

import graphlib
import json
from collections.abc import Iterable
from typing import Any

from sextant._cluster.addons.pipelines.model.runs import RunError
from sextant._cluster.addons.pipelines.model.variables import Value, Variables, names_in, substitute, substitute_value
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import cel


def as_value(given: Any) -> Value:
    """Convert a parameter value, turning YAML numbers and booleans back into strings."""

    def text(item: Any) -> str:
        return item if isinstance(item, str) else json.dumps(item)

    if isinstance(given, dict):
        return {key: text(item) for key, item in given.items()}
    return [text(item) for item in given] if isinstance(given, list) else text(given)


def type_of(value: Any) -> str:
    return "array" if isinstance(value, list) else "object" if isinstance(value, dict) else "string"


def declared_type(declared: JSONObject) -> str:
    return declared.get("type") or type_of(declared.get("properties", declared.get("default")))


def values_of(pairs: Iterable[JSONObject] | None) -> dict[str, Value]:
    return {pair["name"]: as_value(pair["value"]) for pair in pairs or ()}


def as_pairs(values: Variables) -> list[JSONObject]:
    return [{"name": name, "value": value} for name, value in values.items()]


def bind(declared: Iterable[JSONObject], given: Variables, context: Variables) -> dict[str, Value]:
    """Bind a run's ``given`` parameter values to the ``declared`` parameters of its task or pipeline.

    Return the resulting ``params.*`` variables together with those in ``context``. Given values may refer to the
    variables in ``context``. Defaults may also refer to other parameters.
    """
    variables = {**context, **{f"params.{name}": substitute_value(value, context) for name, value in given.items()}}
    for param in _in_order(declared, given):
        name, key = param["name"], f"params.{param['name']}"
        default = substitute_value(as_value(param["default"]), variables) if "default" in param else None
        if (value := variables.get(key, default)) is None:
            raise RunError(f"missing value for param {name!r}, which has no default", "ParameterMissing")
        variables[key] = value = default | value if isinstance(default, dict) and isinstance(value, dict) else value
        if type_of(value) != declared_type(param):
            raise RunError(
                f"param {name!r} is of type {declared_type(param)}, but its value is of type {type_of(value)}",
                "ParameterTypeMismatch",
            )
        if missing := [part for part in param.get("properties", ()) if part not in value]:
            raise RunError(f"param {name!r} lacks the keys {missing}", "ObjectParameterMissKeys")
        if param.get("enum") and value not in param["enum"]:
            raise RunError(
                f"param {name!r} is {value!r}, which is not in the enum list {param['enum']}", "InvalidParamValue"
            )
    return variables


def _in_order(declared: Iterable[JSONObject], given: Variables) -> list[JSONObject]:
    """Sort parameter declarations so that each follows the parameters that its default refers to.

    A StepAction's default may refer to its task's parameter of the same name; that is not a cycle.
    """
    named = {f"params.{param['name']}": param for param in declared}
    waiting = {key for key, one in named.items() if one["name"] not in given}
    graph = {
        key: sorted(
            {whole for use in names_in(one) for whole in (use, use.rpartition(".")[0]) if whole != key} & waiting
        )
        for key, one in named.items()
    }
    try:
        return [named[key] for key in graphlib.TopologicalSorter(graph).static_order()]
    except graphlib.CycleError as problem:
        raise RunError(f"circular dependency of defaults: {' -> '.join(problem.args[1])}") from problem


def holds(when: JSONObject, variables: Variables) -> bool:
    """Evaluate a ``when`` expression. In CEL, a substituted value cannot break out of its string literal."""
    if not when.get("cel"):
        when = substitute(when, variables)
        return (when.get("input", "") in when["values"]) == bool(when["operator"] == "in")
    source = substitute({"cel": when["cel"]}, {name: _escaped(value) for name, value in variables.items()})["cel"]
    try:
        verdict = cel.compile_expression(source, {}).evaluate({})
    except (cel.CompileError, cel.EvaluationError) as problem:
        raise RunError(f"CEL {source!r}: {problem}", "CELEvaluationFailed") from problem
    if not isinstance(verdict, bool):
        raise RunError(f"CEL {source!r} is not true or false", "CELEvaluationFailed")
    return verdict


def _escaped(value: Any) -> Any:
    if isinstance(value, str):
        return json.dumps(value, ensure_ascii=False)[1:-1].replace("'", "\\'")
    return (
        [_escaped(element) for element in value]
        if isinstance(value, list)
        else {key: _escaped(one) for key, one in value.items()}
    )
