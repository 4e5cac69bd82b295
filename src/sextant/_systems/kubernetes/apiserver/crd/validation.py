"""Validation of a CustomResourceDefinition: names, versions, schemas, columns and subresources."""

import re
from collections.abc import Iterator

import orjson

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field, meta
from sextant._shared.kube.apimachinery.field import FieldError, Path
from sextant._shared.kube.apimachinery.schema import check_structural, compile_schema
from sextant._shared.kube.apimachinery.schema.structural import is_plain
from sextant._shared.kube.apimachinery.validation import dns1035_label, dns1123_subdomain
from sextant._shared.kube.kinds import schemas
from sextant._shared.kube.kinds.strategies.admission import check_client_config, check_review_versions
from sextant._shared.kube.kinds.strategies.checks import one_of
from sextant._systems.kubernetes.apiserver.crd import definition
from sextant._systems.kubernetes.apiserver.crd.rulechecks import check_definition
from sextant._systems.kubernetes.apiserver.crd.rules import field_path

APPROVAL_ANNOTATION = "api-approved.kubernetes.io"
_COLUMN_TYPES = ("boolean", "date", "integer", "number", "string")
_COLUMN_FORMATS = ("byte", "date", "date-time", "double", "float", "int32", "int64", "password")
_SCOPES = ("Cluster", "Namespaced")
_SIMPLE_PATH = re.compile(r"(\.[^.\[\]]+)+")
_APPROVAL = re.compile(r"unapproved.*|[a-zA-Z][-+.a-zA-Z0-9]*://[^/\s]+.*", re.DOTALL)
_MAX_SELECTABLE_FIELDS, _MAX_WARNING_BYTES = 8, 256
# What the root of a schema may say if the status subresource is enabled.
_ROOT_KEYWORDS = (
    *("description", "type", "format", "title", "maximum", "exclusiveMaximum", "minimum", "exclusiveMinimum"),
    *("maxLength", "minLength", "pattern", "maxItems", "minItems", "uniqueItems", "multipleOf", "required", "items"),
    *("properties", "externalDocs", "example", "x-kubernetes-preserve-unknown-fields", "x-kubernetes-validations"),
)
# Upstream reports an error in a part that all versions share at this field of the spec.
_SHARED_PARTS = {
    "schema": "validation",
    **{name: name for name in ("subresources", "additionalPrinterColumns", "selectableFields")},
}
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
    """Validate a CRD update, including its immutable fields. Errors that ``old`` already has are not reported."""
    errors = validate(new, old)
    inherited = {str(error) for error in validate(old, old)} if errors else set()
    errors = [error for error in errors if str(error) not in inherited]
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


def validate_status(crd: JSONObject) -> list[FieldError]:
    names = (crd.get("status") or {}).get("acceptedNames") or {}
    return [error for error in _check_names(names, Path("status", "acceptedNames")) if error.type != field.REQUIRED]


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
    approval = meta.annotations(crd).get(APPROVAL_ANNOTATION, "")
    if is_protected and not _APPROVAL.fullmatch(approval):
        path, form = Path("metadata", "annotations").key(APPROVAL_ANNOTATION), ""
        if approval:
            form = ' with either a URL or a reason starting with "unapproved"'
        text = f'protected groups must have approval annotation "{APPROVAL_ANNOTATION}"{form}, see https://github.com/kubernetes/enhancements/pull/1111'
        yield field.invalid(path, approval, text) if approval else field.required(path, text)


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
    reported: set[str] = set()
    for position, version in enumerate(versions):
        name = str(version.get("name") or "")
        if name in seen:
            yield field.invalid(path, _brief(versions), "must contain unique version names")
        seen.add(name)
        for problem in dns1035_label(name):
            yield field.invalid(path.index(position).child("name"), name, problem)
        yield from _check_deprecation(version, path.index(position).child("deprecationWarning"))
        places = {
            part: _SPEC.child(shared)
            if version.get(part) and all(other.get(part) == version[part] for other in versions)
            else path.index(position).child(part)
            for part, shared in _SHARED_PARTS.items()
        }
        yield from (error for error in _check_version(version, places, checked) if _is_new(error, reported))
        checked.append(definition.schema_of(version))
    if sum(bool(version.get("storage")) for version in versions) != 1:
        yield field.invalid(path, _brief(versions), "must have exactly one version marked as storage version")


def _brief(versions: list[JSONObject]) -> str:
    return ", ".join(str(version.get("name")) for version in versions)


def _is_new(error: FieldError, reported: set[str]) -> bool:
    is_new = str(error) not in reported
    reported.add(str(error))
    return is_new


def _check_deprecation(version: JSONObject, path: Path) -> Iterator[FieldError]:
    if (warning := version.get("deprecationWarning")) is None:
        return
    problems = {
        "can only be set for deprecated versions": not version.get("deprecated"),
        f"must be <= {_MAX_WARNING_BYTES} characters long": len(warning.encode()) > _MAX_WARNING_BYTES,
        "must not be an empty string": not warning,
        "must only contain printable UTF-8 characters": not warning.isprintable(),
    }
    yield from (field.invalid(path, warning, text) for text, holds in problems.items() if holds)


def _check_version(version: JSONObject, places: dict[str, Path], checked: list[JSONObject]) -> Iterator[FieldError]:
    """Check the parts of one version, whose errors are reported at ``places``. Schemas in ``checked`` are skipped."""
    place, subresources = places["schema"].child("openAPIV3Schema"), version.get("subresources") or {}
    schema = (version.get("schema") or {}).get("openAPIV3Schema")
    if not isinstance(schema, dict) or not schema:
        yield field.required(place, "schemas are required")
    elif schema not in checked:
        structural = check_structural(schema, place)
        yield from structural
        if not structural:
            yield from _check_defaults(schema, place)
            yield from check_definition(schema, place)
    if subresources.get("status") is not None and not set(schema or ()) <= set(_ROOT_KEYWORDS):
        text = f"only {', '.join(_ROOT_KEYWORDS)} are allowed at the root if the status subresource is enabled"
        yield field.invalid(place, field.OMITTED, text)
    for position, column in enumerate(version.get("additionalPrinterColumns") or []):
        yield from _check_column(column, places["additionalPrinterColumns"].index(position))
    yield from _check_scale(subresources.get("scale"), places["subresources"].child("scale"))
    yield from _check_selectable(version.get("selectableFields") or [], schema or {}, places["selectableFields"])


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
    checkpoint()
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
        yield field.required(path.child("JSONPath"))
    elif not json_path.startswith("."):
        yield field.invalid(path.child("JSONPath"), json_path, "must be a simple json path starting with .")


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
        elif value and not value.startswith(prefixes):
            text = f"should be a json path under {' or '.join(prefix[:-1] for prefix in prefixes)}"
            yield field.invalid(path.child(key), value, text)


def _check_selectable(fields: list[JSONObject], schema: JSONObject, path: Path) -> Iterator[FieldError]:
    seen: set[str] = set()
    for position, item in enumerate(fields):
        value, place = str(item.get("jsonPath") or ""), path.index(position).child("jsonPath")
        if not value:
            yield field.required(place)
        elif not _SIMPLE_PATH.fullmatch(value):
            yield field.invalid(place, value, "must be a simple json path starting with .")
        elif value.startswith(".metadata."):
            yield field.invalid(place, value, "must not point to fields in metadata")
        elif not field_path(value, schema):
            yield field.invalid(place, value, "is an invalid path: does not refer to a valid field")
        elif _type_at(value, schema) not in ("string", "boolean", "integer"):
            yield field.invalid(place, value, "must point to a field of type string, boolean or integer")
        elif value in seen:
            yield field.duplicate(place, value)
        seen.add(value)
    if len(seen) > _MAX_SELECTABLE_FIELDS:
        yield field.too_many(path, len(seen), _MAX_SELECTABLE_FIELDS)


def _type_at(json_path: str, schema: JSONObject) -> object:
    for name in json_path[1:].split("."):
        schema = (schema.get("properties") or {}).get(name) or schema["additionalProperties"]
    return schema.get("type")


def _check_conversion(spec: JSONObject) -> Iterator[FieldError]:
    """Check the conversion. The paths are those of upstream's internal type, which has no ``webhook`` level."""
    conversion, path = spec.get("conversion", {"strategy": "None"}), _SPEC.child("conversion")
    strategy, webhook = conversion.get("strategy"), conversion.get("webhook") or {}
    config, versions = webhook.get("clientConfig"), webhook.get("conversionReviewVersions") or []
    config_path, versions_path = path.child("webhookClientConfig"), path.child("conversionReviewVersions")
    yield from one_of(strategy, ("None", "Webhook"), path.child("strategy"))
    if strategy != "Webhook":
        text = "should not be set when strategy is not set to Webhook"
        given = ((config_path, config is not None), (versions_path, versions))
        yield from (field.forbidden(place, text) for place, is_set in given if is_set)
        return
    if config is None:
        yield field.required(config_path, "required when strategy is set to Webhook")
    else:
        yield from check_client_config(config, config_path)
    yield from check_review_versions(versions, versions_path)
