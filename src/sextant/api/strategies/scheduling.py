"""Validation of scheduling constraints: tolerations, affinity, topology spread and node selectors."""

from __future__ import annotations

from typing import TYPE_CHECKING

from sextant.api.strategies import checks
from sextant.apimachinery import field
from sextant.apimachinery.validation import invalid_each, label_value, qualified_name, validate_labels

if TYPE_CHECKING:
    from sextant.apimachinery.field import FieldError, Path
    from sextant.foundation.jsonio import JSONObject

_EFFECTS = ("NoSchedule", "PreferNoSchedule", "NoExecute")
_UNSATISFIABLE = ("DoNotSchedule", "ScheduleAnyway")
_MATCH_ALL = 'operator must be Exists when `key` is empty, which means "match all values and all keys"'
_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
_PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
_EMPTY = "can not be empty"


def check_scheduling(spec: JSONObject, path: Path) -> list[FieldError]:
    errors = validate_labels(spec.get("nodeSelector") or {}, path.child("nodeSelector"))
    for entry, where in checks.items(spec, "tolerations", path):
        errors += check_toleration(entry, where)
    if affinity := spec.get("affinity"):
        errors += _check_affinity(affinity, path.child("affinity"))
    return errors + _check_spread(spec, path)


def check_toleration(entry: JSONObject, path: Path) -> list[FieldError]:
    key, operator, effect = entry.get("key") or "", entry.get("operator") or "", entry.get("effect") or ""
    errors = invalid_each(path.child("key"), key, qualified_name(key)) if key else []
    if not key and operator != "Exists":
        errors.append(field.invalid(path.child("operator"), operator, _MATCH_ALL))
    if entry.get("tolerationSeconds") is not None and effect != "NoExecute":
        text = "effect must be 'NoExecute' when `tolerationSeconds` is set"
        errors.append(field.invalid(path.child("effect"), effect, text))
    value = entry.get("value") or ""
    if operator in ("", "Equal"):
        errors += invalid_each(path.child("operator"), value, label_value(value))
    elif operator == "Exists":
        if value:
            text = "value must be empty when `operator` is 'Exists'"
            errors.append(field.invalid(path.child("operator"), entry, text))
    elif operator not in ("Gt", "Lt"):
        errors.append(field.not_supported(path.child("operator"), operator, ("Equal", "Exists")))
    return errors + checks.one_of(effect, _EFFECTS, path.child("effect"), required=False)


def _check_affinity(affinity: JSONObject, path: Path) -> list[FieldError]:
    errors: list[FieldError] = []
    node = affinity.get("nodeAffinity") or {}
    if node.get(_REQUIRED) is not None:
        errors += check_node_selector(node[_REQUIRED], path.child("nodeAffinity", _REQUIRED))
    for entry, where in checks.items(node, _PREFERRED, path.child("nodeAffinity")):
        errors += _check_weight(entry, where)
        errors += _check_node_term(entry.get("preference") or {}, where.child("preference"))
    for kind in ("podAffinity", "podAntiAffinity"):
        terms = affinity.get(kind) or {}
        for entry, where in checks.items(terms, _REQUIRED, path.child(kind)):
            errors += _check_pod_term(entry, where)
        for entry, where in checks.items(terms, _PREFERRED, path.child(kind)):
            errors += _check_weight(entry, where)
            errors += _check_pod_term(entry.get("podAffinityTerm") or {}, where.child("podAffinityTerm"))
    return errors


def check_node_selector(selector: JSONObject, path: Path) -> list[FieldError]:
    if not selector.get("nodeSelectorTerms"):
        return [field.required(path.child("nodeSelectorTerms"), "must have at least one node selector term")]
    return [
        e for term, where in checks.items(selector, "nodeSelectorTerms", path) for e in _check_node_term(term, where)
    ]


def _check_node_term(term: JSONObject, path: Path) -> list[FieldError]:
    errors: list[FieldError] = []
    for entry, where in checks.items(term, "matchExpressions", path):
        errors += _check_requirement(entry, where)
    for entry, where in checks.items(term, "matchFields", path):
        operator, key = entry.get("operator") or "", entry.get("key") or ""
        if operator not in ("In", "NotIn"):
            errors.append(field.invalid(where.child("operator"), operator, "not a valid selector operator"))
        elif len(entry.get("values") or ()) != 1:
            text = "must be only one value when `operator` is 'In' or 'NotIn' for node field selector"
            errors.append(field.required(where.child("values"), text))
        if key != "metadata.name":
            errors.append(field.invalid(where.child("key"), key, "not a valid field selector key"))
    return errors


def _check_requirement(entry: JSONObject, path: Path) -> list[FieldError]:
    operator, values = entry.get("operator") or "", entry.get("values") or []
    errors: list[FieldError] = []
    if operator in ("In", "NotIn"):
        if not values:
            errors.append(field.required(path.child("values"), "must be specified when `operator` is 'In' or 'NotIn'"))
    elif operator in ("Exists", "DoesNotExist"):
        if values:
            text = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'"
            errors.append(field.forbidden(path.child("values"), text))
    elif operator in ("Gt", "Lt"):
        if len(values) != 1:
            text = "must be specified single value when `operator` is 'Lt' or 'Gt'"
            errors.append(field.required(path.child("values"), text))
    else:
        errors.append(field.invalid(path.child("operator"), operator, "not a valid selector operator"))
    key = entry.get("key") or ""
    return errors + invalid_each(path.child("key"), key, qualified_name(key))


def _check_weight(entry: JSONObject, path: Path) -> list[FieldError]:
    weight = entry.get("weight") or 0
    return [] if 1 <= weight <= 100 else [field.invalid(path.child("weight"), weight, "must be in the range 1-100")]


def _check_pod_term(term: JSONObject, path: Path) -> list[FieldError]:
    errors = checks.selector(term.get("labelSelector"), path.child("labelSelector"))
    errors += checks.selector(term.get("namespaceSelector"), path.child("namespaceSelector"))
    errors += [error for name in term.get("namespaces") or () for error in checks.label(name, path.child("namespace"))]
    key = term.get("topologyKey") or ""
    if not key:
        return [*errors, field.required(path.child("topologyKey"), _EMPTY)]
    return errors + invalid_each(path.child("topologyKey"), key, qualified_name(key))


def _check_spread(spec: JSONObject, path: Path) -> list[FieldError]:
    errors: list[FieldError] = []
    for entry, where in checks.items(spec, "topologySpreadConstraints", path):
        skew, key = entry.get("maxSkew") or 0, entry.get("topologyKey") or ""
        if skew <= 0:
            errors.append(field.invalid(where.child("maxSkew"), skew, "must be greater than zero"))
        if not key:
            errors.append(field.required(where.child("topologyKey"), _EMPTY))
        else:
            errors += invalid_each(where.child("topologyKey"), key, qualified_name(key))
        errors += checks.one_of(entry.get("whenUnsatisfiable") or "", _UNSATISFIABLE, where.child("whenUnsatisfiable"))
        errors += checks.selector(entry.get("labelSelector"), where.child("labelSelector"))
        if (domains := entry.get("minDomains")) is not None:
            if domains <= 0:
                errors.append(field.invalid(where.child("minDomains"), domains, "must be greater than zero"))
            if entry.get("whenUnsatisfiable") == "ScheduleAnyway":
                text = "can only use minDomains if whenUnsatisfiable=DoNotSchedule, not ScheduleAnyway"
                errors.append(field.invalid(where.child("minDomains"), domains, text))
    pairs = [(e.get("topologyKey"), e.get("whenUnsatisfiable")) for e in spec.get("topologySpreadConstraints") or []]
    for i, pair in enumerate(pairs):
        if pair in pairs[:i]:
            text = "{" + f"{pair[0]}, {pair[1]}" + "}"
            where = path.child("topologySpreadConstraints").index(i).child("{topologyKey, whenUnsatisfiable}")
            errors.append(field.duplicate(where, text))
    return errors
