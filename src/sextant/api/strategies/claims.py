"""Validation of a PersistentVolumeClaim's spec, in claims and in claim templates."""

from sextant.api.strategies import checks
from sextant.api.strategies.generic import SPEC
from sextant.apimachinery import field
from sextant.apimachinery.field import FieldError, Path
from sextant.foundation.jsonio import JSONObject

VOLUME_MODES = ("Block", "Filesystem")
_ACCESS_MODES = ("ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod")


def check_access_modes(spec: JSONObject, text: str, spec_path: Path = SPEC) -> list[FieldError]:
    path, modes = spec_path.child("accessModes"), spec.get("accessModes") or []
    if not modes:
        return [field.required(path, text)]
    errors = [field.not_supported(path, mode, _ACCESS_MODES) for mode in modes if mode not in _ACCESS_MODES]
    if "ReadWriteOncePod" in modes and len(modes) > 1:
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
    return errors + checks.one_of(spec.get("volumeMode"), VOLUME_MODES, spec_path.child("volumeMode"), required=False)
