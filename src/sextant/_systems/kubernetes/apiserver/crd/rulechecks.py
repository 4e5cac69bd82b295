"""Static validation of a CRD's CEL rules: syntax, types and estimated cost."""

from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.cel import CompileError, type_of_schema
from sextant._shared.kube.apimachinery.cel.schema import REQUEST_BYTES, least_bytes
from sextant._shared.kube.apimachinery.cel.types import Type
from sextant._shared.kube.apimachinery.field import FieldError, Path
from sextant._shared.kube.apimachinery.schema.structural import is_plain
from sextant._systems.kubernetes.apiserver.crd.rules import REASONS, RULES, Schema, compile_rule, field_path

_RULE_LIMIT: Final = 10_000_000
_SCHEMA_LIMIT: Final = 100_000_000


class _SchemaLocation(NamedTuple):
    """A position in a CRD schema, as context for checking its CEL rules.

    ``occurrences`` is its maximum cardinality in an object, None if unbounded. ``uncorrelated`` is the path below which
    old and new values cannot be correlated, so that ``oldSelf`` is unavailable.
    """

    schema: Schema
    path: Path
    occurrences: int | None = 1
    uncorrelated: Path | None = None


def check_definition(schema: Schema, path: Path) -> Iterator[FieldError]:
    costs: list[tuple[str, Path, int]] = []
    for place in (place for place in _places(_SchemaLocation(schema, path)) if place.schema.get(RULES)):
        held = type_of_schema(place.schema, is_root=place.schema is schema)
        for position, raw in enumerate(place.schema[RULES]):
            checkpoint()
            at = place.path.child(RULES).index(position)
            yield from list(_check_form(raw, place.schema, at)) or _check_expressions(raw, held, place, at, costs)
    for key, at, cost in costs:
        if cost > _RULE_LIMIT:
            yield field.forbidden(at.child(key), _too_costly(f"estimated {key} cost", cost / _RULE_LIMIT))
    if (total := sum(cost for _, _, cost in costs)) > _SCHEMA_LIMIT:
        what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema"
        yield field.forbidden(path, _too_costly(what, total / _SCHEMA_LIMIT))


def _places(place: _SchemaLocation) -> Iterator[_SchemaLocation]:
    checkpoint()
    yield place
    schema, path = place.schema, place.path
    for name, one in (schema.get("properties") or {}).items():
        if not is_plain(one):
            yield from _places(place._replace(schema=one, path=path.child("properties").key(name)))
    for key, bound in (("items", "maxItems"), ("additionalProperties", "maxProperties")):
        if isinstance(schema.get(key), Mapping):
            count = None if place.occurrences is None or bound not in schema else place.occurrences * schema[bound]
            is_keyed = key != "items" or schema.get("x-kubernetes-list-type") == "map"
            uncorrelated = place.uncorrelated or (None if is_keyed else path)
            yield from _places(_SchemaLocation(schema[key], path.child(key), count, uncorrelated))


def _check_form(raw: Schema, schema: Schema, path: Path) -> Iterator[FieldError]:
    rule, message = str(raw.get("rule") or "").strip(), str(raw.get("message") or "")
    if not rule:
        yield field.required(path.child("rule"), "rule is not specified")
    elif message and not message.strip():
        yield field.invalid(path.child("message"), message, "must be non-empty if specified")
    elif "\n" in message.strip():
        yield field.invalid(path.child("message"), message, "must not contain line breaks")
    elif "\n" in rule and not message.strip():
        yield field.required(path.child("message"), "message must be specified if rule contains line breaks")
    if str(raw.get("messageExpression") or "").isspace():
        yield field.required(path.child("messageExpression"), "messageExpression must be non-empty if specified")
    if raw.get("reason") is not None and raw["reason"] not in REASONS:
        yield field.not_supported(path.child("reason"), raw["reason"], REASONS)
    if raw.get("fieldPath") and not field_path(str(raw["fieldPath"]), schema):
        yield field.invalid(path.child("fieldPath"), raw["fieldPath"], "must be a valid path")


def _check_expressions(
    raw: Schema, held: Type, place: _SchemaLocation, path: Path, costs: list[tuple[str, Path, int]]
) -> Iterator[FieldError]:
    """Yield the errors in one ``x-kubernetes-validations`` entry, ``raw``, which is at ``path`` in the CRD.

    ``held`` is the CEL type of ``self`` and ``place`` the schema node that has the rule. The worst-case costs of the
    rule and its messageExpression are appended to ``costs``.
    """
    try:
        rule = compile_rule(raw, held)
    except CompileError as error:
        yield field.invalid(path.child("rule"), dict(raw), f"compilation failed: {error}")
        return
    count = REQUEST_BYTES // (least_bytes(place.schema) + 1) if place.occurrences is None else place.occurrences
    costs.append(("rule", path, min(rule.program.worst_cost * count, 1 << 64)))
    if rule.message is not None:
        costs.append(("messageExpression", path, min(rule.message.worst_cost, 1 << 64)))
    if rule.is_transition and place.uncorrelated is not None:
        text = f"oldSelf cannot be used on the uncorrelatable portion of the schema within {place.uncorrelated}"
        yield field.invalid(path.child("rule"), raw["rule"], text)
    if raw.get("optionalOldSelf") is not None and not rule.is_transition:
        text = "may not be set if oldSelf is not used in rule"
        yield field.invalid(path.child("optionalOldSelf"), raw["optionalOldSelf"], text)


def _too_costly(what: str, factor: float) -> str:
    shown = "more than 100" if factor > 100 else f"{factor:f}" if factor < 1.5 else f"{factor:.1f}"
    advice = (
        "try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings "
        "are declared"
    )
    return f"{what} exceeds budget by factor of {shown}x ({advice})"
