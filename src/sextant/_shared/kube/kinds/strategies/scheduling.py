"""Validation of scheduling constraints: tolerations, affinity, topology spread and node selectors."""

from typing import TYPE_CHECKING

from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.validation import invalid_each, label_value, qualified_name, validate_labels
from sextant._shared.kube.kinds.strategies import checks
from sextant._shared.kube.kinds.strategies.declarative import (
    LABEL,
    LABEL_VALUE,
    POSITIVE,
    QUALIFIED_NAME,
    SUBDOMAIN,
    Required,
    each,
    enum,
    struct,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from sextant._shared.foundation.formats.jsonio import JSONObject
    from sextant._shared.kube.apimachinery.field import FieldError, Path

_EFFECTS = ("NoSchedule", "PreferNoSchedule", "NoExecute")
_UNSATISFIABLE = ("DoNotSchedule", "ScheduleAnyway")
_MATCH_ALL = 'operator must be Exists when `key` is empty, which means "match all values and all keys"'
_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
_PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
_EMPTY = "can not be empty"
_LABEL_VALUES = struct(matchExpressions=each(struct(values=each(LABEL_VALUE))))
_INCLUSION = enum("Honor", "Ignore")
_SPREAD_CONSTRAINT = struct(
    maxSkew=Required(POSITIVE),
    topologyKey=Required(detail=_EMPTY),
    whenUnsatisfiable=Required(enum(*_UNSATISFIABLE)),
    minDomains=POSITIVE,
    nodeAffinityPolicy=_INCLUSION,
    nodeTaintsPolicy=_INCLUSION,
    labelSelector=checks.selector,
)


def check_scheduling(spec: JSONObject, path: Path) -> list[FieldError]:
    errors = validate_labels(spec.get("nodeSelector") or {}, path.child("nodeSelector"))
    for entry, where in checks.items(spec, "tolerations", path):
        errors += check_toleration(entry, where)
    if affinity := spec.get("affinity"):
        errors += _check_affinity(affinity, path.child("affinity"))
    return errors + _check_spread(spec, path) if "topologySpreadConstraints" in spec else errors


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
        errors += invalid_each(path.child("operator"), value, label_value(value)) if value else []
    elif operator == "Exists":
        if value:
            text = "value must be empty when `operator` is 'Exists'"
            errors.append(field.invalid(path.child("operator"), value, text))
    else:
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
    errors: list[FieldError] = []
    for term, where in checks.items(selector, "nodeSelectorTerms", path):
        errors += _check_node_term(term, where) + _LABEL_VALUES(term, where)
    return errors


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
        else:
            errors += each(SUBDOMAIN)(entry.get("values") or [], where.child("values"))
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
    errors += [error for name in term.get("namespaces") or () for error in LABEL(name, path.child("namespace"))]
    errors += _check_label_keys(term, path)
    key = term.get("topologyKey") or ""
    if not key:
        errors.append(field.required(path.child("topologyKey"), _EMPTY))
    return errors + invalid_each(path.child("topologyKey"), key, qualified_name(key))


def _check_label_keys(term: JSONObject, path: Path) -> Iterator[FieldError]:
    """Check ``matchLabelKeys`` and ``mismatchLabelKeys``. A pod's keys have been merged into its selector once."""
    selector, keys = term.get("labelSelector"), term.get("matchLabelKeys") or []
    for name in ("matchLabelKeys", "mismatchLabelKeys"):
        if term.get(name) and selector is None:
            yield field.forbidden(path.child(name), "must not be specified when labelSelector is not set")
        else:
            yield from each(QUALIFIED_NAME)(term.get(name) or [], path.child(name))
    selected = set((selector or {}).get("matchLabels") or ())
    for expression in (selector or {}).get("matchExpressions") or ():
        if (key := expression.get("key")) in keys and key in selected:
            yield field.invalid(path.index(keys.index(key)), key, "exists in both matchLabelKeys and labelSelector")
        selected.add(key)
    for key, where in checks.strings(term, "matchLabelKeys", path):
        if key in (term.get("mismatchLabelKeys") or ()):
            yield field.invalid(where, key, "exists in both matchLabelKeys and mismatchLabelKeys")


def _check_spread(spec: JSONObject, path: Path) -> list[FieldError]:
    errors: list[FieldError] = []
    constraints = checks.items(spec, "topologySpreadConstraints", path)
    pairs = [f"{{{entry.get('topologyKey')}, {entry.get('whenUnsatisfiable')}}}" for entry, _ in constraints]
    for position, (entry, where) in enumerate(constraints):
        errors += _SPREAD_CONSTRAINT(entry, where)
        errors += _check_label_keys(entry, where)
        if pairs[position] in pairs[position + 1 :]:
            errors.append(field.duplicate(where.child("{topologyKey, whenUnsatisfiable}"), pairs[position]))
        if entry.get("minDomains") is not None and (action := entry.get("whenUnsatisfiable")) != "DoNotSchedule":
            text = f"can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}"
            errors.append(field.invalid(where.child("minDomains"), entry["minDomains"], text))
    return errors


def pod_affinity_terms(spec: JSONObject, path: Path) -> Iterator[tuple[JSONObject, Path]]:
    for kind in ("podAffinity", "podAntiAffinity"):
        terms, where = (spec.get("affinity") or {}).get(kind) or {}, path.child("affinity", kind)
        yield from checks.items(terms, _REQUIRED, where)
        for entry, place in checks.items(terms, _PREFERRED, where):
            yield entry.get("podAffinityTerm") or {}, place.child("podAffinityTerm")


def merge_label_keys(spec: JSONObject, labels: dict[str, str], path: Path) -> None:
    """Add a new pod's values of ``matchLabelKeys`` and ``mismatchLabelKeys`` to the selectors beside them."""
    for term, _ in (*pod_affinity_terms(spec, path), *checks.items(spec, "topologySpreadConstraints", path)):
        added = [
            {"key": key, "operator": operator, "values": [labels[key]]}
            for name, operator in (("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn"))
            for key in term.get(name) or ()
            if key in labels
        ]
        if added and (selector := term.get("labelSelector")) is not None:
            selector["matchExpressions"] = [*(selector.get("matchExpressions") or ()), *added]
