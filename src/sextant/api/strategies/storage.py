"""Strategies of the kinds of storage.k8s.io, and validation of CSI volumes."""

from sextant.api.strategies import checks
from sextant.api.strategies.generic import SPEC, Strategy, unchanged
from sextant.apimachinery import field
from sextant.apimachinery.field import FieldError, Path
from sextant.foundation.jsonio import JSONObject

_MAX_DRIVER_NAME = 63
_MIN_TOKEN_SECONDS, _MAX_TOKEN_SECONDS = 600, 1 << 32
_SECRET_REFERENCES = (
    "controllerPublishSecretRef",
    "controllerExpandSecretRef",
    "nodePublishSecretRef",
    "nodeExpandSecretRef",
)


def check_csi_source(source: JSONObject, path: Path) -> list[FieldError]:
    """Check the CSI source of a PersistentVolume."""
    errors = _check_driver_name(source.get("driver") or "", path.child("driver"))
    for name in _SECRET_REFERENCES:
        if (reference := source.get(name)) is not None:
            errors += checks.subdomain(reference.get("name"), path.child(name, "name"))
            errors += checks.present(reference, ["namespace"], path.child(name))
            errors += checks.label(reference.get("namespace"), path.child(name, "namespace"))
    return errors


def _check_driver_name(name: str, path: Path) -> list[FieldError]:
    errors = [field.too_long(path, "", _MAX_DRIVER_NAME)] if len(name) > _MAX_DRIVER_NAME else []
    return errors + checks.subdomain(name.lower(), path)


def _check_provisioning(obj: JSONObject, driver_field: str) -> list[FieldError]:
    errors = checks.qualified((obj.get(driver_field) or "").lower(), Path(driver_field))
    if "" in (obj.get("parameters") or {}):
        errors.append(field.invalid("parameters", "", "field can not be empty."))
    return errors


def _forbidden_updates(new: JSONObject, old: JSONObject, names: tuple[str, ...]) -> list[FieldError]:
    return [
        field.forbidden(error.field, f"updates to {error.field} are forbidden.") for error in unchanged(new, old, names)
    ]


class StorageClassStrategy(Strategy):
    def check(self, obj: JSONObject) -> list[FieldError]:
        errors = checks.present(obj, ["provisioner"], Path()) + _check_provisioning(obj, "provisioner")
        errors += checks.one_of(obj.get("reclaimPolicy"), ("Delete", "Retain"), Path("reclaimPolicy"), required=False)
        for term, path in checks.items(obj, "allowedTopologies", Path()):
            expressions = checks.items(term, "matchLabelExpressions", path)
            errors += checks.duplicates((where.child("key"), entry.get("key")) for entry, where in expressions)
            for expression, where in expressions:
                errors += checks.qualified(expression.get("key"), where.child("key"))
                values = checks.strings(expression, "values", where)
                errors += checks.duplicates((place, value) for value, place in values)
        modes = ("Immediate", "WaitForFirstConsumer")
        return errors + checks.one_of(obj.get("volumeBindingMode"), modes, Path("volumeBindingMode"))

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        errors = self.check(new) + _forbidden_updates(new, old, ("parameters", "provisioner", "reclaimPolicy"))
        return errors + unchanged(new, old, ("volumeBindingMode",))


class AttributesClassStrategy(Strategy):
    """Strategy of VolumeAttributesClass, which is immutable like StorageClass."""

    def check(self, obj: JSONObject) -> list[FieldError]:
        errors = _check_provisioning(obj, "driverName")
        if not obj.get("parameters"):
            errors.append(field.required("parameters", "must contain at least one key/value pair"))
        return errors

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        return self.check(new) + _forbidden_updates(new, old, ("driverName", "parameters"))


class StorageCapacityStrategy(Strategy):
    immutable_fields = ("nodeTopology", "storageClassName")

    def check(self, obj: JSONObject) -> list[FieldError]:
        errors = checks.selector(obj.get("nodeTopology"), Path("nodeTopology"))
        errors += checks.subdomain(obj.get("storageClassName"), Path("storageClassName"))
        if (capacity := checks.quantity(obj.get("capacity") or "0")) and capacity.milli_value() < 0:
            errors.append(field.invalid("capacity", str(capacity), checks.NOT_NEGATIVE))
        return errors


class CSIDriverStrategy(Strategy):
    generation_fields = ("spec",)
    immutable_spec_fields = ("attachRequired", "volumeLifecycleModes")

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        policies = ("File", "None", "ReadWriteOnceWithFSType")
        errors = checks.one_of(spec.get("fsGroupPolicy"), policies, SPEC.child("fsGroupPolicy"), required=False)
        for mode in spec.get("volumeLifecycleModes") or ():
            errors += checks.one_of(mode, ("Persistent", "Ephemeral"), SPEC.child("volumeLifecycleModes"))
        requests = checks.items(spec, "tokenRequests", SPEC)
        for request, path in requests:
            if (seconds := request.get("expirationSeconds")) is not None:
                where = path.child("expirationSeconds")
                errors += checks.in_range(seconds, _MIN_TOKEN_SECONDS, _MAX_TOKEN_SECONDS, where)
        audiences = ((path.child("audience"), request.get("audience") or "") for request, path in requests)
        return errors + checks.duplicates(audiences)


class CSINodeStrategy(Strategy):
    def check(self, obj: JSONObject) -> list[FieldError]:
        drivers = checks.items(obj.get("spec") or {}, "drivers", SPEC)
        errors = checks.duplicates((path.child("name"), driver.get("name")) for driver, path in drivers)
        for driver, path in drivers:
            errors += _check_driver_name(driver.get("name") or "", path.child("name"))
            errors += checks.not_negative(driver.get("allocatable") or {}, ["count"], path.child("allocatable"))
            keys = driver.get("topologyKeys") or ()
            errors += [error for key in keys for error in checks.qualified(key, path)]
            errors += checks.duplicates((path, key) for key in keys)
        return errors


class VolumeAttachmentStrategy(Strategy):
    immutable_fields = ("spec",)

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        errors = _check_driver_name(spec.get("attacher") or "", SPEC.child("attacher"))
        errors += checks.subdomain(spec.get("nodeName"), SPEC.child("nodeName"))
        source = spec.get("source") or {}
        count = sum(bool(source.get(name)) for name in ("inlineVolumeSpec", "persistentVolumeName"))
        if count != 1:
            text = "must specify exactly one of inlineVolumeSpec and persistentVolumeName"
            errors.append((field.forbidden if count else field.required)(SPEC.child("source"), text))
        return errors


_GROUP = "storage.k8s.io"
STRATEGIES: dict[tuple[str, str], type[Strategy]] = {
    (_GROUP, "CSIDriver"): CSIDriverStrategy,
    (_GROUP, "CSINode"): CSINodeStrategy,
    (_GROUP, "CSIStorageCapacity"): StorageCapacityStrategy,
    (_GROUP, "StorageClass"): StorageClassStrategy,
    (_GROUP, "VolumeAttachment"): VolumeAttachmentStrategy,
    (_GROUP, "VolumeAttributesClass"): AttributesClassStrategy,
}
