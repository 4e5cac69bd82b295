"""Validation of a CustomResourceDefinition: names, versions, schemas, columns and subresources."""

import re
from collections.abc import Iterator

import orjson

from sextant.api import schemas
from sextant.apimachinery import field, meta
from sextant.apimachinery.field import FieldError, Path
from sextant.apimachinery.schema import check_structural, compile_schema
from sextant.apimachinery.schema.structural import is_plain
from sextant.apimachinery.validation import dns1035_label, dns1123_subdomain
from sextant.apiserver.crd import definition
from sextant.apiserver.crd.rulechecks import check_definition
from sextant.foundation.jsonio import JSONObject

APPROVAL_ANNOTATION = "api-approved.kubernetes.io"
_COLUMN_TYPES = ("boolean", "date", "integer", "number", "string")
_COLUMN_FORMATS = ("byte", "date", "date-time", "double", "float", "int32", "int64", "password")
_SCOPES = ("Cluster", "Namespaced")
_SIMPLE_PATH = re.compile(r"(\.[^.\[\]]+)+")
_MAX_SELECTABLE_FIELDS = 8
_SPEC = Path("spec")


def validate(crd: JSONObject, old: JSONObject | None = None) -> list[FieldError]:
    """Validate a CRD. Schemas that are unchanged from ``old`` are not validated again."""
    spec = definition.spec(crd)
    errors: list[FieldError] = []
    expected = f"{definition.plural(crd)}.{definition.group(crd)}"
    if meta.name(crd) != expected:
        text = 'must be spec.names.plural+"."+spec.group'
        errors.append(field.invalid(Path("metadata").child("name"), meta.name(crd), text))
    errors += _check_group(crd)
    errors += _check_scope(spec)
    if spec.get("preserveUnknownFields"):
        text = "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead"
        errors.append(field.invalid(_SPEC.child("preserveUnknownFields"), True, text))
    errors += _check_names(definition.names(crd), _SPEC.child("names"))
    errors += _check_versions(crd, [definition.schema_of(version) for version in definition.versions(old or {})])
    errors += _check_conversion(spec)
    return errors


def validate_update(new: JSONObject, old: JSONObject) -> list[FieldError]:
    """Validate a CRD update, including its immutable fields."""
    errors = validate(new, old)
    pairs = [(("group",), _SPEC.child("group")), (("names", "plural"), _SPEC.child("names").child("plural"))]
    if definition.has_condition(old, definition.ESTABLISHED):
        pairs += [(("scope",), _SPEC.child("scope")), (("names", "kind"), _SPEC.child("names").child("kind"))]
    for keys, path in pairs:
        before, after = (_at(definition.spec(crd), keys) for crd in (old, new))
        if before != after:
            errors.append(field.immutable(path, after))
    stored = (old.get("status") or {}).get("storedVersions") or []
    served = {version.get("name") for version in definition.versions(new)}
    for position, name in enumerate(stored):
        if name not in served:
            text = (
                f"missing from spec.versions; {name} was previously a storage version, and must remain in "
                f"spec.versions until a storage migration ensures no data remains persisted in {name} and removes "
                f"{name} from status.storedVersions"
            )
            errors.append(field.invalid(Path("status").child("storedVersions").index(position), name, text))
    return errors


def _at(document: JSONObject, keys: tuple[str, ...]) -> object:
    value: object = document
    for key in keys:
        value = value.get(key) if isinstance(value, dict) else None
    return value


def _check_group(crd: JSONObject) -> Iterator[FieldError]:
    group, path = definition.group(crd), _SPEC.child("group")
    if not group:
        yield field.required(path)
        return
    for problem in dns1123_subdomain(group):
        yield field.invalid(path, group, problem)
    if "." not in group:
        yield field.invalid(path, group, "should be a domain with at least one dot")
    is_protected = group.endswith((".k8s.io", ".kubernetes.io")) or group in {"k8s.io", "kubernetes.io"}
    if is_protected and not meta.annotations(crd).get(APPROVAL_ANNOTATION):
        text = f'protected groups must have approval annotation "{APPROVAL_ANNOTATION}", see https://github.com/kubernetes/enhancements/pull/1111'
        yield field.required(Path("metadata").child("annotations").key(APPROVAL_ANNOTATION), text)


def _check_scope(spec: JSONObject) -> Iterator[FieldError]:
    scope = spec.get("scope")
    if not scope:
        yield field.required(_SPEC.child("scope"))
    elif scope not in _SCOPES:
        yield field.not_supported(_SPEC.child("scope"), scope, _SCOPES)


def _check_names(names: JSONObject, path: Path) -> Iterator[FieldError]:
    for key in ("plural", "singular", "kind", "listKind"):
        value = str(names.get(key) or "")
        if not value and key in {"plural", "kind"}:
            yield field.required(path.child(key))
        # A kind is a label but for its capitals.
        for problem in dns1035_label(value.lower() if key in {"kind", "listKind"} else value) if value else ():
            text = f"may have mixed case, but should otherwise match: {problem}" if "ind" in key else problem
            yield field.invalid(path.child(key), value, text)
    for key in ("shortNames", "categories"):
        for position, value in enumerate(names.get(key) or []):
            for problem in dns1035_label(value):
                yield field.invalid(path.child(key).index(position), value, problem)
    if names.get("kind") and names.get("kind") == names.get("listKind"):
        yield field.invalid(path.child("listKind"), names["listKind"], "kind and listKind may not be the same")


def _check_versions(crd: JSONObject, checked: list[JSONObject]) -> Iterator[FieldError]:
    versions, path = definition.versions(crd), _SPEC.child("versions")
    if not versions:
        yield field.required(path, "must have at least one version")
        return
    seen: set[str] = set()
    for position, version in enumerate(versions):
        name = str(version.get("name") or "")
        if name in seen:
            yield field.invalid(path, _brief(versions), "must contain unique version names")
        seen.add(name)
        for problem in dns1035_label(name):
            yield field.invalid(path.index(position).child("name"), name, problem)
        yield from _check_version(version, path.index(position), checked)
        checked.append(definition.schema_of(version))
    if sum(bool(version.get("storage")) for version in versions) != 1:
        yield field.invalid(path, _brief(versions), "must have exactly one version marked as storage version")


def _brief(versions: list[JSONObject]) -> str:
    return ", ".join(str(version.get("name")) for version in versions)


def _check_version(version: JSONObject, path: Path, checked: list[JSONObject]) -> Iterator[FieldError]:
    place = path.child("schema").child("openAPIV3Schema")
    schema = (version.get("schema") or {}).get("openAPIV3Schema")
    if not isinstance(schema, dict) or not schema:
        yield field.required(place, "schemas are required")
    elif schema not in checked:
        structural = check_structural(schema, place)
        yield from structural
        if not structural:
            yield from _check_defaults(schema, place)
            yield from check_definition(schema, place)
    for position, column in enumerate(version.get("additionalPrinterColumns") or []):
        yield from _check_column(column, path.child("additionalPrinterColumns").index(position))
    yield from _check_scale((version.get("subresources") or {}).get("scale"), path.child("subresources").child("scale"))
    yield from _check_selectable(version.get("selectableFields") or [], path.child("selectableFields"))


def _check_defaults(schema: JSONObject, path: Path) -> Iterator[FieldError]:
    """Check that each default is valid and has no fields that the schema would prune."""
    for node, place in _schema_nodes(schema, path):
        default = node.get("default")
        if default is None:
            continue
        compiled = compile_schema(node, schemas.resolve)
        where = place.child("default")
        copy = orjson.loads(orjson.dumps(default))
        if isinstance(copy, dict) and compiled.prune(copy) and copy != default:
            yield field.invalid(where, default, "must not have unknown fields")
        yield from compiled.validate(default, where)


def _schema_nodes(node: JSONObject, path: Path) -> Iterator[tuple[JSONObject, Path]]:
    yield node, path
    for key, child in (node.get("properties") or {}).items():
        if not is_plain(child):
            yield from _schema_nodes(child, path.child("properties").key(key))
    for key in ("items", "additionalProperties"):
        if isinstance(node.get(key), dict):
            yield from _schema_nodes(node[key], path.child(key))


def _check_column(column: JSONObject, path: Path) -> Iterator[FieldError]:
    if not column.get("name"):
        yield field.required(path.child("name"))
    kind, form = column.get("type"), column.get("format")
    if not kind:
        yield field.required(path.child("type"), f"must be one of {','.join(_COLUMN_TYPES)}")
    elif kind not in _COLUMN_TYPES:
        yield field.invalid(path.child("type"), kind, f"must be one of {','.join(_COLUMN_TYPES)}")
    if form and form not in _COLUMN_FORMATS:
        yield field.invalid(path.child("format"), form, f"must be one of {','.join(_COLUMN_FORMATS)}")
    json_path = str(column.get("jsonPath") or "")
    if not json_path:
        yield field.required(path.child("jsonPath"))
    elif not json_path.startswith((".", "{.", "[")):
        yield field.invalid(path.child("jsonPath"), json_path, "must be a simple json path starting with .")


def _check_scale(scale: JSONObject | None, path: Path) -> Iterator[FieldError]:
    if scale is None:
        return
    wanted = (
        ("specReplicasPath", (".spec.",), True),
        ("statusReplicasPath", (".status.",), True),
        ("labelSelectorPath", (".spec.", ".status."), False),
    )
    for key, prefixes, is_required in wanted:
        value = str(scale.get(key) or "")
        if not value and is_required:
            yield field.required(path.child(key))
        elif value and not (_SIMPLE_PATH.fullmatch(value) and value.startswith(prefixes)):
            text = f"should be a json path under {' or '.join(prefix[:-1] for prefix in prefixes)}"
            yield field.invalid(path.child(key), value, text)


def _check_selectable(fields: list[JSONObject], path: Path) -> Iterator[FieldError]:
    if len(fields) > _MAX_SELECTABLE_FIELDS:
        yield field.too_many(path, len(fields), _MAX_SELECTABLE_FIELDS)
    seen: set[str] = set()
    for position, item in enumerate(fields):
        value, place = str(item.get("jsonPath") or ""), path.index(position).child("jsonPath")
        if not value:
            yield field.required(place)
        elif not _SIMPLE_PATH.fullmatch(value):
            yield field.invalid(place, value, "must be a simple json path starting with .")
        elif value.startswith(".metadata."):
            yield field.invalid(place, value, "must not point to fields in metadata")
        elif value in seen:
            yield field.duplicate(place, value)
        seen.add(value)


def _check_conversion(spec: JSONObject) -> Iterator[FieldError]:
    conversion, path = spec.get("conversion") or {}, _SPEC.child("conversion")
    strategy = conversion.get("strategy") or "None"
    if strategy not in {"None", "Webhook"}:
        yield field.not_supported(path.child("strategy"), strategy, ("None", "Webhook"))
    webhook = conversion.get("webhook") or {}
    if strategy == "Webhook":
        if not webhook.get("clientConfig"):
            yield field.required(
                path.child("webhook").child("clientConfig"), "required when strategy is set to Webhook"
            )
        if not webhook.get("conversionReviewVersions"):
            yield field.required(path.child("webhook").child("conversionReviewVersions"))
    elif webhook:
        yield field.forbidden(path.child("webhook"), "should not be set when strategy is not set to Webhook")
