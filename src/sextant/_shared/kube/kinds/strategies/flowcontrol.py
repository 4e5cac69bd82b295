"""Strategies of FlowSchema and PriorityLevelConfiguration."""

import math
from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field, meta
from sextant._shared.kube.apimachinery.field import FieldError, Path
from sextant._shared.kube.kinds.strategies import checks
from sextant._shared.kube.kinds.strategies.declarative import LABEL, each
from sextant._shared.kube.kinds.strategies.generic import ALL_METADATA, SPEC, Strategy

_EXEMPT = "exempt"
_MAX_PRECEDENCE = 10000
_SUBJECT_FIELDS = {"Group": "group", "ServiceAccount": "serviceAccount", "User": "user"}
_VERBS = ("create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch")
_WILDCARD_LISTS = {
    "verbs": "verbs",
    "apiGroups": "api groups",
    "resources": "resources",
    "namespaces": "namespaces",
    "nonResourceURLs": "non-resource URLs",
}
_MAX_QUEUES, _MAX_HASH_BITS = 10_000_000, 60


class FlowSchemaStrategy(Strategy):
    generation_fields = ("spec",)
    status_keeps = ALL_METADATA

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        precedence, path = spec.get("matchingPrecedence") or 0, SPEC.child("matchingPrecedence")
        errors = checks.in_range(precedence, 1, _MAX_PRECEDENCE, path)
        if precedence == 1 and meta.name(obj) != _EXEMPT:
            errors.append(field.invalid(path, 1, "only the schema named 'exempt' may have matchingPrecedence 1"))
        if (method := spec.get("distinguisherMethod")) is not None:
            path = SPEC.child("distinguisherMethod", "type")
            errors += checks.one_of(method.get("type"), ("ByNamespace", "ByUser"), path)
        level = (spec.get("priorityLevelConfiguration") or {}).get("name")
        errors += checks.subdomain(level, SPEC.child("priorityLevelConfiguration", "name"))
        return errors + [error for rule, path in checks.items(spec, "rules", SPEC) for error in _check_rule(rule, path)]


def _check_rule(rule: JSONObject, path: Path) -> Iterator[FieldError]:
    for subject, where in checks.items(rule, "subjects", path):
        yield from _check_subject(subject, where)
    resource_rules = checks.items(rule, "resourceRules", path)
    requests = resource_rules + checks.items(rule, "nonResourceRules", path)
    if not requests:
        yield field.required(path, "at least one of resourceRules and nonResourceRules has to be non-empty")
    for request, where in requests:
        for name, words in _WILDCARD_LISTS.items():
            values = request.get(name) or []
            if len(values) > 1 and "*" in values:
                yield field.invalid(where.child(name), values, f"if '*' is present, must not specify other {words}")
        if not set(request.get("verbs") or ()) <= {"*", *_VERBS}:
            yield field.not_supported(where.child("verbs"), request["verbs"], _VERBS)
        if (urls := request.get("nonResourceURLs")) and "*" not in urls:
            yield from each(_check_url)(urls, where.child("nonResourceURLs"))
    for request, where in resource_rules:
        if not request.get("namespaces") and not request.get("clusterScope"):
            text = "resource rules that are not cluster scoped must supply at least one namespace"
            yield field.required(where.child("namespaces"), text)
        for namespace, place in checks.strings(request, "namespaces", where):
            yield from LABEL(namespace, place) if namespace != "*" else ()


def _check_url(url: str, path: Path) -> list[FieldError]:
    problems = {
        "must not be empty": not url,
        "must start with slash": not url.startswith("/"),
        "must not contain white-space": " " in url,
        "must not contain double slash": "//" in url,
        "wildcard can only do suffix matching": "*" in url.removesuffix("/*"),
    }
    return [field.invalid(path, url, problem) for problem, holds in problems.items() if holds][:1]


def _check_subject(subject: JSONObject, path: Path) -> Iterator[FieldError]:
    yield from checks.one_of(subject.get("kind"), tuple(_SUBJECT_FIELDS), path.child("kind"))
    for kind, name in _SUBJECT_FIELDS.items() if subject.get("kind") in _SUBJECT_FIELDS else ():
        member, where = subject.get(name), path.child(name)
        if kind != subject["kind"]:
            if member is not None:
                yield field.forbidden(where, f"{name} is forbidden when subject kind is not '{kind}'")
        elif member is None:
            yield field.required(where, f"{name} is required when subject kind is '{kind}'")
        elif kind == "ServiceAccount":
            yield from checks.subdomain(member.get("name"), where.child("name")) if member.get("name") != "*" else ()
            yield from checks.present(member, ["namespace"], where) or checks.label(
                member["namespace"], where.child("namespace")
            )
        else:
            yield from checks.present(member, ["name"], where)


class PriorityLevelStrategy(Strategy):
    generation_fields = ("spec",)
    status_keeps = ALL_METADATA

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        kind = spec.get("type")
        errors = checks.one_of(kind, ("Exempt", "Limited"), SPEC.child("type"))
        if (meta.name(obj) == _EXEMPT) != (kind == "Exempt"):
            text = "must be 'Exempt' if and only if `name` is 'exempt'"
            errors.append(field.invalid(SPEC.child("type"), kind or "", text))
        own, other = ("exempt", "limited") if kind == "Exempt" else ("limited", "exempt")
        if spec.get(other) is not None:
            errors.append(field.forbidden(SPEC.child(other), f"must be nil if the type is {kind}"))
        limits, path = spec.get(own), SPEC.child(own)
        if limits is None:
            return (
                errors if own == "exempt" else [*errors, field.required(path, f"must not be empty when type is {kind}")]
            )
        errors += checks.not_negative(limits, ("nominalConcurrencyShares", "borrowingLimitPercent"), path)
        errors += checks.in_range(limits.get("lendablePercent") or 0, 0, 100, path.child("lendablePercent"))
        if own == "limited":
            errors += _check_response(limits.get("limitResponse") or {}, path.child("limitResponse"))
        return errors


def _check_response(response: JSONObject, path: Path) -> Iterator[FieldError]:
    kind, queuing, where = response.get("type"), response.get("queuing"), path.child("queuing")
    yield from checks.one_of(kind, ("Queue", "Reject"), path.child("type"))
    if queuing is None:
        if kind == "Queue":
            yield field.required(where, "must not be empty if limited.limitResponse.type is Limited")
    elif kind == "Reject":
        yield field.forbidden(where, "must be nil if limited.limitResponse.type is not Limited")
    else:
        for name in ("queueLengthLimit", "queues", "handSize"):
            if (queuing.get(name) or 0) <= 0:
                yield field.invalid(where.child(name), queuing.get(name) or 0, "must be positive")
        hand, queues = queuing.get("handSize") or 0, queuing.get("queues") or 0
        if queues > _MAX_QUEUES:
            yield field.invalid(where.child("queues"), queues, f"must not be greater than {_MAX_QUEUES}")
        if hand > queues:
            yield field.invalid(where.child("handSize"), hand, f"should not be greater than queues ({queues})")
        elif hand > 0 and math.log2(queues) * hand > _MAX_HASH_BITS:
            detail = f"required entropy bits of deckSize {queues} and handSize {hand} should not be greater than 60"
            yield field.invalid(where.child("handSize"), hand, detail)


STRATEGIES: dict[tuple[str, str], type[Strategy]] = {
    ("flowcontrol.apiserver.k8s.io", "FlowSchema"): FlowSchemaStrategy,
    ("flowcontrol.apiserver.k8s.io", "PriorityLevelConfiguration"): PriorityLevelStrategy,
}
