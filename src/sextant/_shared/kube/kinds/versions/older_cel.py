"""Refuses CEL functions that a version does not have.

Source: pkg/cel/environment/base.go of k8s.io/apiserver. New expressions may use a library one version after the one
that brought it, so that the cluster can be rolled back. Calls are recognised by their tokens; the usual validation
compiles the expression.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from functools import partial

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.cel.syntax import CompileError, tokenize
from sextant._shared.kube.apimachinery.field import FieldError, Path
from sextant._shared.kube.kinds.strategies import checks

# Each is searched for in an expression without its spaces, comments and strings. The group is the function's name.
FORMATS = re.compile(r"(?<![.\w])(format)\.(?:named|dns1\w+|qualifiedName|labelValue|uri|uuid|byte|date|datetime)\(")
TWO_VARIABLES = re.compile(
    r"\.(all|exists|existsOne|exists_one|transformList|transformMap|transformMapEntry)\(\w+,\w+,"
)
SEMVER = re.compile(r"(?<![.\w])(semver|isSemver)\(")
LISTS = re.compile(r"\.(slice|flatten|sort|sortBy|distinct|range|reverse)\(")

_WITH_EXPRESSIONS = ("Validation", "Variable", "MatchCondition", "AuditAnnotation")
_SOURCES = ("rule", "expression", "messageExpression", "valueExpression")


def without(library: re.Pattern[str]) -> dict[str, Callable[[JSONObject, Path], Iterable[FieldError]]]:
    """Return the checks, by struct, that refuse the calls of ``library``."""
    return {
        "CustomResourceDefinitionSpec": partial(_check_definition, library),
        **dict.fromkeys(_WITH_EXPRESSIONS, partial(_check_expressions, library)),
    }


def _check_definition(library: re.Pattern[str], spec: JSONObject, path: Path) -> Iterator[FieldError]:
    roots = [
        (entry.get("schema") or {}, where.child("schema")) for entry, where in checks.items(spec, "versions", path)
    ]
    if roots and all(root == roots[0][0] for root, _ in roots):  # upstream reports a common schema once
        roots = [(roots[0][0], path.child("validation"))]
    pending = [(root.get("openAPIV3Schema"), where.child("openAPIV3Schema")) for root, where in roots]
    while pending:
        node, where = pending.pop()
        if not isinstance(node, dict):
            continue
        # The schemas under `items` are decoded without types, so anything may stand here.
        rules, properties = node.get("x-kubernetes-validations"), node.get("properties")
        for index, rule in enumerate(rules if isinstance(rules, list) else ()):
            if isinstance(rule, dict):
                yield from _check_expressions(library, rule, where.child("x-kubernetes-validations").index(index))
        if isinstance(properties, dict):
            pending += [(child, where.child("properties").key(name)) for name, child in properties.items()]
        pending += [(node.get(key), where.child(key)) for key in ("items", "additionalProperties")]


def _check_expressions(library: re.Pattern[str], struct: JSONObject, path: Path) -> Iterator[FieldError]:
    for key in _SOURCES:
        source = struct.get(key)
        if isinstance(source, str) and (call := library.search(_code(source))):
            detail = f"compilation failed: undeclared reference to '{call[1]}' in this version of Kubernetes"
            yield field.invalid(path.child(key), source, detail)


def _code(source: str) -> str:
    try:
        return "".join("''" if token.kind == "string" else token.text for token in tokenize(source))
    except CompileError:
        return ""  # the usual validation reports it
