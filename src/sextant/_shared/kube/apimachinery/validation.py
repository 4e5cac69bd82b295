"""Validation of names, labels and object metadata, with upstream's rules and messages."""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.field import FieldError, Path
from sextant._shared.kube.apimachinery.gvk import parse_api_version
from sextant._shared.kube.apimachinery.steps import count_step

type NameFunction = Callable[[str], list[str]]

TOTAL_ANNOTATION_BYTES = 256 * 1024
FIELD_MANAGER_LENGTH = 128

_LABEL = "[a-z0-9]([-a-z0-9]*[a-z0-9])?"
_SUBDOMAIN = rf"{_LABEL}(\.{_LABEL})*"
_LABEL_1035 = "[a-z]([-a-z0-9]*[a-z0-9])?"
_KEY = "([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]"
_VALUE = f"({_KEY})?"
_CONFIG_KEY = "[-._a-zA-Z0-9]+"
# Messages quote upstream's patterns. These match the same texts without backtracking.
_POSSESSIVE_LABEL = "[a-z0-9][-a-z0-9]*+(?<!-)"
_POSSESSIVE_KEY = "[A-Za-z0-9][-A-Za-z0-9_.]*+(?<![-_.])"
_LABEL_RE = re.compile(_POSSESSIVE_LABEL)
_SUBDOMAIN_RE = re.compile(rf"{_POSSESSIVE_LABEL}(?:\.{_POSSESSIVE_LABEL})*")
_LABEL_1035_RE = re.compile(_LABEL_1035)
_KEY_RE = re.compile(_POSSESSIVE_KEY)
_CONFIG_KEY_RE = re.compile(_CONFIG_KEY)
_PORT_NAME_RE = re.compile("[-a-z0-9]+")
_LABEL_TEXT = (
    "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', "
    "and must start and end with an alphanumeric character"
)
_SUBDOMAIN_TEXT = (
    "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', "
    "and must start and end with an alphanumeric character"
)
_LABEL_1035_TEXT = (
    "a DNS-1035 label must consist of lower case alphanumeric characters or '-', "
    "start with an alphabetic character, and end with an alphanumeric character"
)
_KEY_TEXT = (
    "must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character"
)
_VALUE_TEXT = (
    "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', "
    "and must start and end with an alphanumeric character"
)
_CONFIG_KEY_TEXT = "a valid config key must consist of alphanumeric characters, '-', '_' or '.'"
_ENV_NAME_TEXT = "a valid environment variable name must consist only of printable ASCII characters other than '='"
_ORPHAN, _FOREGROUND = "orphan", "foregroundDeletion"


def regex_message(message: str, pattern: str, *examples: str) -> str:
    """Return upstream's message for a value that does not match a pattern, with examples."""
    if not examples:
        return f"{message} (regex used for validation is '{pattern}')"
    shown = " or ".join(f"'{example}', " for example in examples)
    return f"{message} (e.g. {shown}regex used for validation is '{pattern}')"


def _too_long(text: str, maximum: int, unit: str = "characters") -> list[str]:
    return [f"must be no more than {maximum} {unit}"] if len(text.encode()) > maximum else []


def dns1123_label(name: str) -> list[str]:
    problems = _too_long(name, 63)
    if not _LABEL_RE.fullmatch(name):
        dotted = _SUBDOMAIN_RE.fullmatch(name)
        text = "must not contain dots" if dotted else regex_message(_LABEL_TEXT, _LABEL, "my-name", "123-abc")
        problems.append(text)
    return problems


def dns1123_subdomain(name: str) -> list[str]:
    problems = _too_long(name, 253)
    if not _SUBDOMAIN_RE.fullmatch(name):
        problems.append(regex_message(_SUBDOMAIN_TEXT, _SUBDOMAIN, "example.com"))
    return problems


def dns1035_label(name: str) -> list[str]:
    problems = _too_long(name, 63)
    if not _LABEL_1035_RE.fullmatch(name):
        problems.append(regex_message(_LABEL_1035_TEXT, _LABEL_1035, "my-name", "abc-123"))
    return problems


def path_segment(name: str) -> list[str]:
    """Validate a name that only has to be a safe URL path segment, such as that of an RBAC object."""
    if name in {".", ".."}:
        return [f"may not be '{name}'"]
    return [f"may not contain '{part}'" for part in ("/", "%") if part in name]


def qualified_name(key: str) -> list[str]:
    """Validate a qualified name such as a label key: an optional DNS subdomain and slash, then a name."""
    prefix, slash, name = key.rpartition("/")
    if "/" in prefix:
        text = f"a valid label key {regex_message(_KEY_TEXT, _KEY, 'MyName', 'my.name', '123-abc')}"
        return [f"{text} with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')"]
    problems = []
    if slash and not prefix:
        problems.append("prefix part must be non-empty")
    elif slash:
        problems += [f"prefix part {text}" for text in dns1123_subdomain(prefix)]
    if not name:
        problems.append("name part must be non-empty")
    problems += [f"name part {text}" for text in _too_long(name, 63, "bytes")]
    if not _KEY_RE.fullmatch(name):
        problems.append(f"name part {regex_message(_KEY_TEXT, _KEY, 'MyName', 'my.name', '123-abc')}")
    return problems


def label_value(value: str) -> list[str]:
    problems = _too_long(value, 63, "bytes")
    if value and not _KEY_RE.fullmatch(value):
        problems.append(regex_message(_VALUE_TEXT, _VALUE, "MyValue", "my_value", "12345"))
    return problems


def config_map_key(key: str) -> list[str]:
    problems = _too_long(key, 253)
    if not _CONFIG_KEY_RE.fullmatch(key):
        problems.append(regex_message(_CONFIG_KEY_TEXT, _CONFIG_KEY, "key.name", "KEY_NAME", "key-name"))
    if key in {".", ".."}:
        problems.append(f"must not be '{key}'")
    elif key.startswith(".."):
        problems.append("must not start with '..'")
    return problems


def env_var_name(name: str) -> list[str]:
    problems = [] if name else ["environment variable name must be non-empty"]
    if not (name.isascii() and name.isprintable()) or "=" in name:
        problems.append(_ENV_NAME_TEXT)
    return problems


def port_number(port: int) -> list[str]:
    return [] if 1 <= port <= 65535 else ["must be between 1 and 65535, inclusive"]


def port_name(name: str) -> list[str]:
    problems = _too_long(name, 15)
    if not _PORT_NAME_RE.fullmatch(name):
        problems.append("must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)")
    if not any("a" <= char <= "z" for char in name):
        problems.append("must contain at least one letter (a-z)")
    if "--" in name:
        problems.append("must not contain consecutive hyphens")
    if name.startswith("-") or name.endswith("-"):
        problems.append("must not begin or end with a hyphen")
    return problems


def invalid_each(path: Path, value: Any, problems: Iterable[str]) -> list[FieldError]:
    """Return an ``Invalid value`` error for each message in ``problems``."""
    return [field.invalid(path, value, text) for text in problems]


def validate_labels(labels: Mapping[str, str], path: Path) -> list[FieldError]:
    errors = []
    for key, value in labels.items():
        count_step()
        errors += invalid_each(path, key, qualified_name(key))
        errors += invalid_each(path, value, label_value(value))
    return errors


def validate_annotations(annotations: Mapping[str, str], path: Path) -> list[FieldError]:
    errors = [error for key in annotations for error in invalid_each(path, key, qualified_name(key.lower()))]
    if sum(len(key.encode()) + len(value.encode()) for key, value in annotations.items()) > TOTAL_ANNOTATION_BYTES:
        errors.append(field.too_long(path, "", TOTAL_ANNOTATION_BYTES))
    return errors


def validate_label_selector(selector: JSONObject | None, path: Path) -> list[FieldError]:
    """Validate a ``LabelSelector`` inside a spec."""
    if not selector:
        return []
    errors = validate_labels(selector.get("matchLabels") or {}, path.child("matchLabels"))
    for position, expression in enumerate(selector.get("matchExpressions") or []):
        errors += _validate_expression(expression, path.child("matchExpressions").index(position))
    return errors


def _validate_expression(expression: JSONObject, path: Path) -> list[FieldError]:
    errors, values = [], expression.get("values") or []
    match expression.get("operator", ""):
        case "In" | "NotIn":
            if not values:
                detail = "must be specified when `operator` is 'In' or 'NotIn'"
                errors.append(field.required(path.child("values"), detail))
        case "Exists" | "DoesNotExist":
            if values:
                detail = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'"
                errors.append(field.forbidden(path.child("values"), detail))
        case other:
            errors.append(field.invalid(path.child("operator"), other, "not a valid selector operator"))
    key = expression.get("key", "")
    errors += invalid_each(path.child("key"), key, qualified_name(key))
    for position, value in enumerate(values):
        errors += invalid_each(path.child("values").index(position), value, label_value(value))
    return errors


def validate_field_manager(manager: str, path: Path) -> list[FieldError]:
    errors = []
    if len(manager.encode()) > FIELD_MANAGER_LENGTH:
        errors.append(field.too_long(path, "", FIELD_MANAGER_LENGTH))
    if manager.isprintable():
        return errors
    for position, char in enumerate(manager):
        if not char.isprintable():
            text = f"invalid character U+{ord(char):04X} (at position {position})"
            errors.append(field.invalid(path, manager, text))
    return errors


def validate_object_meta(meta: JSONObject, namespaced: bool, name_fn: NameFunction, path: Path) -> list[FieldError]:
    """Validate the metadata of an object being created, after name generation.

    ``name_fn`` returns the problems of a name for this kind, and ``namespaced`` tells whether the kind has a namespace.
    """
    errors = validate_generate_name(meta, name_fn, path)
    if name := meta.get("name"):
        errors += invalid_each(path.child("name"), name, name_fn(name))
    else:
        errors.append(field.required(path.child("name"), "name or generateName is required"))
    return errors + _validate_namespace(meta, namespaced, path) + _validate_common(meta, path)


def validate_generate_name(meta: JSONObject, name_fn: NameFunction, path: Path) -> list[FieldError]:
    """Validate ``generateName``, if set. Unlike a name, it may end with a dash."""
    if not (prefix := meta.get("generateName")):
        return []
    masked = f"{prefix[:-1]}a" if len(prefix) > 1 and prefix.endswith("-") else prefix
    return invalid_each(path.child("generateName"), prefix, name_fn(masked))


def _validate_namespace(meta: JSONObject, namespaced: bool, path: Path) -> list[FieldError]:
    namespace = meta.get("namespace") or ""
    if not namespaced:
        return [field.forbidden(path.child("namespace"), "not allowed on this type")] if namespace else []
    if not namespace:
        return [field.required(path.child("namespace"), "")]
    return invalid_each(path.child("namespace"), namespace, dns1123_label(namespace))


def _validate_common(meta: JSONObject, path: Path, *, finalizers: bool = True) -> list[FieldError]:
    errors = []
    if (meta.get("generation") or 0) < 0:
        text = "must be greater than or equal to 0"
        errors.append(field.invalid(path.child("generation"), meta["generation"], text))
    if labels := meta.get("labels"):
        errors += validate_labels(labels, path.child("labels"))
    if annotations := meta.get("annotations"):
        errors += validate_annotations(annotations, path.child("annotations"))
    if owners := meta.get("ownerReferences"):
        errors += validate_owner_references(owners, path.child("ownerReferences"))
    if finalizers and meta.get("finalizers"):
        errors += validate_finalizers(meta["finalizers"], path.child("finalizers"))
    return errors + _validate_managed_fields(meta.get("managedFields") or [], path.child("managedFields"))


def validate_finalizers(finalizers: Sequence[str], path: Path) -> list[FieldError]:
    errors = [error for name in finalizers for error in invalid_each(path, name, qualified_name(name))]
    if _ORPHAN in finalizers and _FOREGROUND in finalizers:
        text = f"finalizer {_ORPHAN} and {_FOREGROUND} cannot be both set"
        errors.append(field.invalid(path, list(finalizers), text))
    return errors


def validate_owner_references(references: Sequence[JSONObject], path: Path) -> list[FieldError]:
    errors, controller = [], ""
    for position, reference in enumerate(references):
        errors += _validate_owner(reference, path.index(position))
        if not reference.get("controller"):
            continue
        current = f"{reference.get('kind', '')}/{reference.get('name', '')}"
        if controller:
            found = f'Found "true" in references for {controller} and {current}'
            text = f"Only one reference can have Controller set to true. {found}"
            errors.append(field.invalid(path, list(references), text))
        controller = controller or current
    return errors


def _validate_owner(reference: JSONObject, path: Path) -> list[FieldError]:
    errors = []
    api_version = reference.get("apiVersion") or ""
    if not api_version:
        errors.append(field.required(path.child("apiVersion"), "must not be empty"))
    elif api_version.count("/") > 1 or not parse_api_version(api_version)[1]:
        text = "must be <group>/<version> or <version>"
        errors.append(field.invalid(path.child("apiVersion"), api_version, text))
    errors += [
        field.required(path.child(key), "must not be empty")
        for key in ("kind", "name", "uid")
        if not reference.get(key)
    ]
    if api_version == "v1" and reference.get("kind") == "Event":
        errors.append(field.invalid(path, reference, "/v1, Kind=Event is disallowed from being an owner"))
    return errors


def _validate_managed_fields(entries: Sequence[JSONObject], path: Path) -> list[FieldError]:
    errors = []
    for position, entry in enumerate(entries):
        place, operation = path.index(position), entry.get("operation") or ""
        if not operation:
            errors.append(field.required(place.child("operation"), "must not be empty"))
        elif operation not in {"Apply", "Update"}:
            errors.append(field.not_supported(place.child("operation"), operation, ["Apply", "Update"]))
        kind = entry.get("fieldsType") or ""
        if kind and kind != "FieldsV1":
            errors.append(field.invalid(place.child("fieldsType"), kind, "must be `FieldsV1`"))
        errors += validate_field_manager(entry.get("manager") or "", place.child("manager"))
        if len(entry.get("subresource") or "") > 256:
            errors.append(field.too_long(place.child("subresource"), "", 256))
    return errors


_IMMUTABLE = ("name", "namespace", "uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds")


def validate_object_meta_update(new: JSONObject, old: JSONObject, path: Path) -> list[FieldError]:
    """Validate a metadata update: immutable fields, and what may not be added while the object is being deleted."""
    errors = []
    if old.get("deletionTimestamp"):
        added = sorted(set(new.get("finalizers") or []) - set(old.get("finalizers") or []))
        if added:
            listed = ", ".join(quote(name) for name in added)
            rule = "no new finalizers can be added if the object is being deleted"
            text = f"{rule}, found new finalizers []string{{{listed}}}"
            errors.append(field.forbidden(path.child("finalizers"), text))
    if not new.get("resourceVersion"):
        errors.append(field.invalid(path.child("resourceVersion"), "", "must be specified for an update"))
    if (new.get("generation") or 0) < (old.get("generation") or 0):
        errors.append(field.invalid(path.child("generation"), new.get("generation") or 0, "must not be decremented"))
    errors += [
        field.immutable(path.child(key), new.get(key))
        for key in _IMMUTABLE
        if new.get(key) != old.get(key) and {new.get(key), old.get(key)} != {None, ""}
    ]
    return errors + _validate_common(new, path, finalizers=False)
