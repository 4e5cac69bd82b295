"""Validation of a Job's podFailurePolicy, backoffLimitPerIndex and successPolicy."""

from typing import TYPE_CHECKING

from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.validation import invalid_each, qualified_name
from sextant._shared.kube.kinds.strategies import checks
from sextant._shared.kube.kinds.strategies.declarative import enum

if TYPE_CHECKING:
    from sextant._shared.foundation.formats.jsonio import JSONObject
    from sextant._shared.kube.apimachinery.field import FieldError, Path

_MAX_PARALLELISM, _MAX_FAILED = 100_000, 100_000
_MANY_COMPLETIONS, _MAX_AT_MANY = 100_000, 10_000
_MAX_RULES, _MAX_PATTERNS, _MAX_EXIT_CODES = 20, 20, 255
_MAX_INDEXES_LENGTH = 64 * 1024
_ACTIONS = ("Count", "FailIndex", "FailJob", "Ignore")
_REPLACEMENTS = ("Failed", "TerminatingOrFailed")


def check_policies(spec: JSONObject, path: Path) -> list[FieldError]:
    """Validate all policies of a Job spec."""
    errors = checks.not_negative(spec, ("backoffLimitPerIndex", "maxFailedIndexes"), path)
    if spec.get("maxFailedIndexes") is not None and spec.get("backoffLimitPerIndex") is None:
        errors.append(field.required(path.child("backoffLimitPerIndex"), "when maxFailedIndexes is specified"))
    errors += _check_indexed(spec, path) if spec.get("completionMode") == "Indexed" else _check_plain(spec, path)
    policy = spec.get("podFailurePolicy")
    allowed = _REPLACEMENTS if policy is None else ("Failed",)
    if spec.get("podReplacementPolicy") is not None:
        errors += enum(*allowed)(spec["podReplacementPolicy"], path.child("podReplacementPolicy"))
    return errors if policy is None else errors + _check_failure_policy(spec, policy, path)


def _check_plain(spec: JSONObject, path: Path) -> list[FieldError]:
    names = ("backoffLimitPerIndex", "maxFailedIndexes", "successPolicy")
    text = "requires indexed completion mode"
    return [field.invalid(path.child(name), spec[name], text) for name in names if spec.get(name) is not None]


def _check_indexed(spec: JSONObject, path: Path) -> list[FieldError]:
    completions, parallelism = spec.get("completions"), spec.get("parallelism") or 0
    failed = spec.get("maxFailedIndexes")
    errors: list[FieldError] = []
    if parallelism > _MAX_PARALLELISM:
        text = f"must be less than or equal to {_MAX_PARALLELISM} when completion mode is Indexed"
        errors.append(field.invalid(path.child("parallelism"), parallelism, text))
    if completions is None:
        return errors
    if failed is not None and failed > completions:
        errors.append(
            field.invalid(path.child("maxFailedIndexes"), failed, "must be less than or equal to completions")
        )
    if failed is not None and failed > _MAX_FAILED:
        text = f"must be less than or equal to {_MAX_FAILED}"
        errors.append(field.invalid(path.child("maxFailedIndexes"), failed, text))
    if completions > _MANY_COMPLETIONS and spec.get("backoffLimitPerIndex") is not None:
        errors += _check_many(parallelism, failed, path)
    policy = spec.get("successPolicy")
    return (
        errors if policy is None else errors + _check_success_policy(policy, completions, path.child("successPolicy"))
    )


def _check_many(parallelism: int, failed: int | None, path: Path) -> list[FieldError]:
    errors: list[FieldError] = []
    if failed is None:
        text = f"must be specified when completions is above {_MANY_COMPLETIONS}"
        errors.append(field.required(path.child("maxFailedIndexes"), text))
    for name, value in (("parallelism", parallelism), ("maxFailedIndexes", failed or 0)):
        if value > _MAX_AT_MANY:
            text = (
                f"must be less than or equal to {_MAX_AT_MANY} when completions are above {_MANY_COMPLETIONS} and used "
                "with backoff limit per index"
            )
            errors.append(field.invalid(path.child(name), value, text))
    return errors


# ------------------------------------------------------------------------------------------------------------- failures
def _check_failure_policy(spec: JSONObject, policy: JSONObject, path: Path) -> list[FieldError]:
    rules, place = policy.get("rules") or [], path.child("podFailurePolicy", "rules")
    errors = [field.too_many(place, len(rules), _MAX_RULES)] if len(rules) > _MAX_RULES else []
    template = (spec.get("template") or {}).get("spec") or {}
    if template.get("restartPolicy") == "OnFailure":
        where = path.child("template", "spec", "restartPolicy")
        text = 'only "Never" is supported when podFailurePolicy is specified'
        errors.append(field.invalid(where, "OnFailure", text))
    names = {item.get("name") for key in ("containers", "initContainers") for item in template.get(key) or []}
    for position, rule in enumerate(rules):
        errors += _check_failure_rule(rule, place.index(position), names, spec.get("backoffLimitPerIndex") is not None)
    return errors


def _check_failure_rule(rule: JSONObject, path: Path, names: set[str], per_index: bool) -> list[FieldError]:
    errors = checks.one_of(rule.get("action"), _ACTIONS, path.child("action"))
    if rule.get("action") == "FailIndex" and not per_index:
        text = "requires the backoffLimitPerIndex to be set"
        errors.append(field.invalid(path.child("action"), "FailIndex", text))
    codes, patterns = rule.get("onExitCodes"), rule.get("onPodConditions") or []
    if (codes is None) == (not patterns):
        text = (
            "specifying one of OnExitCodes and OnPodConditions is required"
            if codes is None
            else "specifying both OnExitCodes and OnPodConditions is not supported"
        )
        errors.append(field.invalid(path, None, text))
    if codes is not None:
        errors += _check_exit_codes(codes, path.child("onExitCodes"), names)
    place = path.child("onPodConditions")
    if len(patterns) > _MAX_PATTERNS:
        errors.append(field.too_many(place, len(patterns), _MAX_PATTERNS))
    for position, pattern in enumerate(patterns):
        type_, where = pattern.get("type") or "", place.index(position)
        errors += invalid_each(where.child("type"), type_, qualified_name(type_))
        errors += checks.one_of(pattern.get("status"), ("False", "True", "Unknown"), where.child("status"))
    return errors


def _check_exit_codes(codes: JSONObject, path: Path, names: set[str]) -> list[FieldError]:
    errors = checks.one_of(codes.get("operator"), ("In", "NotIn"), path.child("operator"))
    container, values, place = codes.get("containerName"), codes.get("values") or [], path.child("values")
    if container is not None and container not in names:
        text = "must be one of the container or initContainer names in the pod template"
        errors.append(field.invalid(path.child("containerName"), container, text))
    if not values:
        errors.append(field.invalid(place, values, "at least one value is required"))
    if len(values) > _MAX_EXIT_CODES:
        errors.append(field.too_many(place, len(values), _MAX_EXIT_CODES))
    if codes.get("operator") == "In" and 0 in values:
        errors.append(field.invalid(place.index(values.index(0)), 0, "must not be 0 for the In operator"))
    errors += checks.duplicates((place.index(position), value) for position, value in enumerate(values))
    return errors if values == sorted(values) else [*errors, field.invalid(place, values, "must be ordered")]


# -------------------------------------------------------------------------------------------------------------- success
def _check_success_policy(policy: JSONObject, completions: int, path: Path) -> list[FieldError]:
    rules, place = policy.get("rules") or [], path.child("rules")
    if not rules:
        return [field.required(place, "at least one rules must be specified when the successPolicy is specified")]
    errors = [field.too_many(place, len(rules), _MAX_RULES)] if len(rules) > _MAX_RULES else []
    for position, rule in enumerate(rules):
        errors += _check_success_rule(rule, completions, place.index(position))
    return errors


def _check_success_rule(rule: JSONObject, completions: int, path: Path) -> list[FieldError]:
    count, indexes = rule.get("succeededCount"), rule.get("succeededIndexes")
    if count is None and indexes is None:
        return [field.required(path, "at least one of succeededCount or succeededIndexes must be specified")]
    errors = checks.not_negative(rule, ("succeededCount",), path)
    limits = [(completions, "the number of specified completions")]
    if indexes is not None:
        place = path.child("succeededIndexes")
        if len(indexes) > _MAX_INDEXES_LENGTH:
            errors.append(field.too_long(place, indexes, _MAX_INDEXES_LENGTH))
        try:
            total = sum(map(len, parse_indexes(indexes, completions)))
        except ValueError as exc:
            errors.append(field.invalid(place, indexes, f"error parsing succeededIndexes: {exc}"))
            total = 0
        limits.append((total, "the number of indexes in the specified succeededIndexes field"))
    for limit, what in limits:
        if count is not None and count > limit:
            text = f"must be less than or equal to {limit} ({what})"
            errors.append(field.invalid(path.child("succeededCount"), count, text))
    return errors


def parse_indexes(text: str, completions: int) -> list[range]:
    """Parse a list of indexes such as ``0-2,5``. Raises ``ValueError`` if it is malformed."""
    intervals, last = [], -1
    for part in text.split(",") if text else ():
        ends = part.split("-")
        if len(ends) > 2:
            raise ValueError(
                f'the fragment "{part}" violates the requirement that an index interval can have at most two parts '
                f"separated by '-'"
            )
        for end in ends:
            if not (end.isascii() and end.isdigit()):
                raise ValueError(f'cannot convert string to integer for index: "{end}"')
            if int(end) >= completions:
                raise ValueError(f'too large index: "{end}"')
        first, final = int(ends[0]), int(ends[-1])
        if len(ends) == 2 and first >= final:
            raise ValueError(f"non-increasing order, previous: {first}, current: {final}")
        if first <= last:
            raise ValueError(f"non-increasing order, previous: {last}, current: {first}")
        intervals.append(range(first, final + 1))
        last = final
    return intervals
