"""Validation of a PersistentVolumeClaim's spec, in claims and in claim templates."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.field import FieldError, Path
from sextant._shared.kube.apimachinery.validation import validate_annotations, validate_labels
from sextant._shared.kube.kinds.strategies import checks
from sextant._shared.kube.kinds.strategies.declarative import enum
from sextant._shared.kube.kinds.strategies.generic import SPEC

VOLUME_MODES = ("Block", "Filesystem")
_ACCESS_MODES = ("ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod")


def check_access_modes(spec: JSONObject, text: str, spec_path: Path = SPEC) -> list[FieldError]:
    path, modes = spec_path.child("accessModes"), spec.get("accessModes") or []
    if not modes:
        return [field.required(path, text)]
    errors = [field.not_supported(path, mode, _ACCESS_MODES) for mode in modes if mode not in _ACCESS_MODES]
    if "ReadWriteOncePod" in modes and len(set(modes) & set(_ACCESS_MODES)) > 1:
        errors.append(field.forbidden(path, "may not use ReadWriteOncePod with other access modes"))
    return errors


def check_claim_spec(spec: JSONObject, spec_path: Path = SPEC) -> list[FieldError]:
    errors = checks.selector(spec.get("selector"), spec_path.child("selector"))
    errors += check_access_modes(spec, "at least 1 access mode is required", spec_path)
    requests = (spec.get("resources") or {}).get("requests") or {}
    path = spec_path.child("resources").key("storage")
    if "storage" not in requests:
        errors.append(field.required(path, ""))
    else:
        amount = checks.quantity(requests["storage"])
        if amount is not None and amount.milli_value() <= 0:
            errors.append(field.invalid(path, str(amount), "must be greater than zero"))
    errors += checks.subdomain(spec.get("storageClassName"), spec_path.child("storageClassName"), required=False)
    if spec.get("volumeMode") is not None:
        errors += enum(*VOLUME_MODES)(spec["volumeMode"], spec_path.child("volumeMode"))
    errors += _check_data_sources(spec, spec_path)
    name = "volumeAttributesClassName"
    return errors + checks.subdomain(spec.get(name), spec_path.child(name), required=False)


def _check_data_sources(spec: JSONObject, path: Path) -> Iterator[FieldError]:
    for name in ("dataSource", "dataSourceRef"):
        if (source := spec.get(name)) is None:
            continue
        yield from checks.present(source, ("name", "kind"), path.child(name))
        yield from checks.subdomain(source.get("apiGroup"), path.child(name, "apiGroup"), required=False)
        yield from checks.label(source.get("namespace"), path.child(name, "namespace"))
        if not source.get("apiGroup") and source.get("kind") != "PersistentVolumeClaim":
            detail = "must be 'PersistentVolumeClaim' when referencing the default apiGroup"
            yield field.invalid(path.child(name), source.get("kind") or "", detail)
    source, reference = spec.get("dataSource"), spec.get("dataSourceRef")
    if source is not None and reference is not None:
        if reference.get("namespace"):
            yield field.invalid(path, source, "may not be specified when dataSourceRef.namespace is specified")
        elif any(source.get(key) != reference.get(key) for key in ("apiGroup", "kind", "name")):
            yield field.invalid(path, source, "must match dataSourceRef")


def check_template_metadata(metadata: JSONObject, path: Path) -> list[FieldError]:
    """Check the metadata of a claim template, which may hold only labels and annotations."""
    errors = validate_annotations(metadata.get("annotations") or {}, path.child("annotations"))
    errors += validate_labels(metadata.get("labels") or {}, path.child("labels"))
    others = [name for name in metadata if name not in ("annotations", "labels")]
    return errors + [field.forbidden(path.child("uID" if name == "uid" else name), "cannot be set") for name in others]


def fractional_byte_warnings(resources: JSONObject, names: tuple[str, ...], path: str) -> Iterator[str]:
    for name in names:
        for kind in ("limits", "requests"):
            if name in (amounts := resources.get(kind) or {}):
                yield from fractional_byte_warning(amounts[name], f"{path}.{kind}[{name}]")


def fractional_byte_warning(value: object, path: str) -> list[str]:
    if str(value).rstrip("kKMGTPEi").isdigit() or not (amount := checks.quantity(value)):
        return []
    return (
        [f'{path}: fractional byte value "{amount}" is invalid, must be an integer']
        if amount.milli_value() % 1000
        else []
    )


def claim_warnings(spec: JSONObject, path: str) -> list[str]:
    return list(fractional_byte_warnings(spec.get("resources") or {}, ("storage",), f"{path}.resources"))[::-1]
