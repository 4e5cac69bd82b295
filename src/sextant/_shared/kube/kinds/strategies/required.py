"""Validation of required fields and enums, for every built-in kind.

The rules are generated: those of Kubernetes' OpenAPI document that kube-apiserver enforces (see
scripts/generate/build_api_constraints.py). Metadata and status are not checked here, nor are pod specs, which `podspec`
checks completely.
"""

from dataclasses import dataclass
from functools import cache
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.field import FieldError
from sextant._shared.kube.kinds import schemas

_POD_SPEC = "io.k8s.api.core.v1.PodSpec"


@dataclass(frozen=True, slots=True)
class _Rules:
    """The required fields and enums of one struct, and the rules of the structs nested in it."""

    required: tuple[str, ...]
    enums: dict[str, list[str]]
    children: dict[str, _Rules]


def schema_violations(definition: str, obj: JSONObject) -> list[FieldError]:
    """Return an error for each missing required field and each value outside its enum."""
    errors: list[FieldError] = []
    if rules := _compile(definition, definition):
        _check(rules, obj, "", errors)
    return errors


def is_missing(value: Any) -> bool:
    """Whether a required value is missing. As in Go, an empty string or list counts as missing."""
    return value in (None, "", [])


@cache
def _compile(place: str, definition: str) -> _Rules | None:
    """Compile the required-field and enum rules of the OpenAPI type ``definition``, including nested types.

    The rules depend on where the type is used: ``place`` is a kind's definition name, or ``<definition>.<field>``.
    Returns None if there are no rules.
    """
    children = {}
    for name, node in schemas.published(definition).get("properties", {}).items():
        target = schemas.name_of(node.get("items", node).get("$ref", ""))
        is_checked = target not in ("", definition) and name not in ("metadata", "status") and target != _POD_SPEC
        if is_checked and (rules := _compile(f"{definition}.{name}", target)):
            children[name] = rules
    enforced = schemas.enforced(place)
    enums = {name: schemas.enums(definition)[name] for name in enforced.get("enums", ())}
    return _Rules(tuple(enforced.get("required", ())), enums, children) if enforced or children else None


def _check(rules: _Rules, value: JSONObject, prefix: str, errors: list[FieldError]) -> None:
    for name in rules.required:
        if not value.get(name) and is_missing(value.get(name)):
            errors.append(field.required(prefix + name))  # noqa: PERF401 - a comprehension costs a call per struct
    for name, entry in value.items():
        if child := rules.children.get(name):
            if isinstance(entry, dict):
                _check(child, entry, f"{prefix}{name}.", errors)
                continue
            for position, item in enumerate(entry or ()):
                _check(child, item or {}, f"{prefix}{name}[{position}].", errors)
        elif entry and (allowed := rules.enums.get(name)) and entry not in allowed:
            if isinstance(entry, str):
                errors.append(field.not_supported(prefix + name, entry, allowed))
                continue
            errors += [
                field.not_supported(f"{prefix}{name}[{position}]", item, allowed)
                for position, item in enumerate(entry)
                if item not in allowed
            ]
