"""Strategies of the kinds of storage.k8s.io, and validation of CSI volumes."""

from typing import ClassVar

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field, meta
from sextant._shared.kube.apimachinery.field import FieldError, Path
from sextant._shared.kube.kinds.strategies import checks
from sextant._shared.kube.kinds.strategies.declarative import (
    NOT_NEGATIVE,
    QUALIFIED_NAME,
    SUBDOMAIN,
    Required,
    all_of,
    each,
    each_unindexed,
    enum,
    holds,
    present,
    struct,
    unique_by,
)
from sextant._shared.kube.kinds.strategies.generic import ALL_METADATA, SPEC, Strategy, changed, unchanged
from sextant._shared.kube.kinds.strategies.persistentvolumes import INLINE_VOLUME_SPEC
from sextant._shared.kube.kinds.strategies.podwarnings import DEPRECATED_NODE_LABELS, node_term_warnings
from sextant._shared.kube.kinds.strategies.volumes import TOKEN_LIFETIME

_MAX_PARAMETERS, _MAX_PARAMETER_BYTES = 512, 256 * 1024
_LOGGING_WARNING = (
    "spec.serviceAccountTokenInSecrets is unset; if supported by this CSI driver, set to true to prevent possible "
    "logging of tokens in volume attributes"
)
_TOPOLOGY_REQUIREMENT = struct(key=Required(QUALIFIED_NAME), values=Required(each(unique=str)))
_TOPOLOGY_TERM = struct(matchLabelExpressions=all_of(each(_TOPOLOGY_REQUIREMENT), unique_by("key")))
_DRIVER_SPEC = struct(
    fsGroupPolicy=enum("File", "None", "ReadWriteOnceWithFSType"),
    tokenRequests=all_of(each(struct(expirationSeconds=TOKEN_LIFETIME)), unique_by("audience")),
    volumeLifecycleModes=each_unindexed(enum("Persistent", "Ephemeral")),
    nodeAllocatableUpdatePeriodSeconds=holds(
        lambda seconds: seconds >= 10, "must be greater than or equal to 10 seconds"
    ),
)
_NODE_DRIVER = struct(
    name=Required(checks.driver_name),
    nodeID=Required(holds(lambda text: len(text.encode()) <= 256, "must be 256 characters or less")),
    allocatable=struct(count=NOT_NEGATIVE),
)


def _check_provisioning(obj: JSONObject, driver_field: str) -> list[FieldError]:
    errors = checks.qualified((obj.get(driver_field) or "").lower(), Path(driver_field))
    parameters = obj.get("parameters") or {}
    if len(parameters) > _MAX_PARAMETERS:
        errors.append(field.too_long("parameters", "", _MAX_PARAMETERS))
    elif len("".join((*parameters, *parameters.values())).encode()) > _MAX_PARAMETER_BYTES:
        errors.append(field.too_long("parameters", "", _MAX_PARAMETER_BYTES))
    if "" in parameters:
        errors.append(field.invalid("parameters", "", "field can not be empty."))
    return errors


def _forbidden_updates(new: JSONObject, old: JSONObject, names: tuple[str, ...]) -> list[FieldError]:
    return [
        field.forbidden(error.field, f"updates to {error.field} are forbidden.") for error in unchanged(new, old, names)
    ]


class StorageClassStrategy(Strategy):
    immutable_fields = ("parameters", "provisioner", "reclaimPolicy", "volumeBindingMode")

    def check(self, obj: JSONObject) -> list[FieldError]:
        errors = checks.present(obj, ["provisioner"], Path()) + _check_provisioning(obj, "provisioner")
        errors += checks.one_of(obj.get("reclaimPolicy"), ("Delete", "Retain"), Path("reclaimPolicy"), required=False)
        earlier = []
        for term, path in checks.items(obj, "allowedTopologies", Path()):
            errors += _TOPOLOGY_TERM(term, path)
            labels = {
                entry.get("key"): set(entry.get("values") or ()) for entry in term.get("matchLabelExpressions") or ()
            }
            if labels in earlier or not labels:
                errors.append(field.duplicate(path.child("matchLabelExpressions"), ""))
            earlier.append(labels)
        modes = ("Immediate", "WaitForFirstConsumer")
        return errors + checks.one_of(obj.get("volumeBindingMode"), modes, Path("volumeBindingMode"))

    def warnings(self, obj: JSONObject) -> list[str]:
        return [
            f"{where}.key: {DEPRECATED_NODE_LABELS[expression['key']]}"
            for term, path in checks.items(obj, "allowedTopologies", Path())
            for expression, where in checks.items(term, "matchLabelExpressions", path)
            if expression.get("key") in DEPRECATED_NODE_LABELS
        ]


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
    immutable_fields = ("storageClassName",)

    def check(self, obj: JSONObject) -> list[FieldError]:
        errors = checks.selector(obj.get("nodeTopology"), Path("nodeTopology"))
        errors += checks.subdomain(obj.get("storageClassName"), Path("storageClassName"))
        if (capacity := checks.quantity(obj.get("capacity") or "0")) and capacity.milli_value() < 0:
            errors.append(field.invalid("capacity", str(capacity), checks.NOT_NEGATIVE))
        return errors

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        return self.check(new) + changed(new, old, ("nodeTopology",), Path())

    def warnings(self, obj: JSONObject) -> list[str]:
        selector = obj.get("nodeTopology") or {}
        labels = [label for label in selector.get("matchLabels") or () if label in DEPRECATED_NODE_LABELS]
        found = [f"nodeTopology.matchLabels.{label}: {DEPRECATED_NODE_LABELS[label]}" for label in labels]
        return [*node_term_warnings(selector, Path("nodeTopology")), *found]


class CSIDriverStrategy(Strategy):
    immutable_spec_fields = ("attachRequired", "volumeLifecycleModes")

    def prepare_update(self, new: JSONObject, old: JSONObject) -> None:
        """Count the changes of the spec. As upstream, a new driver has no generation."""
        if new.get("spec") != old.get("spec"):
            new["metadata"]["generation"] = meta.generation(old) + 1

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        errors, name = _DRIVER_SPEC(spec, SPEC), "serviceAccountTokenInSecrets"
        if spec.get(name) is not None and not spec.get("tokenRequests"):
            errors.append(
                field.invalid(SPEC.child(name), spec[name], f"{name} is set but no tokenRequests are specified")
            )
        return errors

    def warnings(self, obj: JSONObject) -> list[str]:
        return self.warnings_on_update(obj, {})

    def warnings_on_update(self, new: JSONObject, old: JSONObject) -> list[str]:
        spec = new.get("spec") or {}
        is_new = spec.get("tokenRequests") not in (None, (old.get("spec") or {}).get("tokenRequests"))
        return [_LOGGING_WARNING] if is_new and spec.get("serviceAccountTokenInSecrets") is None else []


class CSINodeStrategy(Strategy):
    status_keeps = ALL_METADATA

    def check(self, obj: JSONObject) -> list[FieldError]:
        drivers = checks.items(obj.get("spec") or {}, "drivers", SPEC)
        errors = checks.duplicates((path.child("name"), driver.get("name")) for driver, path in drivers)
        for driver, path in drivers:
            keys = driver.get("topologyKeys") or ()
            errors += [*_NODE_DRIVER(driver, path), *each_unindexed(QUALIFIED_NAME)(keys, path)]
            errors += checks.duplicates((path, key) for key in keys)
        return errors

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        """Check that a registered driver changes only in what it can allocate."""
        after, before = (
            {
                driver.get("name"): {**driver, "allocatable": None}
                for driver in (node.get("spec") or {}).get("drivers") or ()
            }
            for node in (new, old)
        )
        drivers = [driver for name, driver in after.items() if before.get(name, driver) != driver]
        return self.check(new) + [field.immutable(SPEC.child("drivers"), driver) for driver in drivers]


class VolumeAttachmentStrategy(Strategy):
    immutable_fields = ("spec",)
    status_keeps = ALL_METADATA
    new_status: ClassVar[JSONObject] = {"attached": False}

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        errors = checks.driver_name(spec.get("attacher") or "", SPEC.child("attacher"))
        errors += checks.subdomain(spec.get("nodeName"), SPEC.child("nodeName"))
        source, path = spec.get("source") or {}, SPEC.child("source")
        if (count := len(present(source, ("inlineVolumeSpec", "persistentVolumeName")))) != 1:
            text = "must specify exactly one of inlineVolumeSpec and persistentVolumeName"
            return [*errors, (field.forbidden if count else field.required)(path, text)]
        return errors + struct(inlineVolumeSpec=INLINE_VOLUME_SPEC, persistentVolumeName=SUBDOMAIN)(source, path)


_GROUP = "storage.k8s.io"
STRATEGIES: dict[tuple[str, str], type[Strategy]] = {
    (_GROUP, "CSIDriver"): CSIDriverStrategy,
    (_GROUP, "CSINode"): CSINodeStrategy,
    (_GROUP, "CSIStorageCapacity"): StorageCapacityStrategy,
    (_GROUP, "StorageClass"): StorageClassStrategy,
    (_GROUP, "VolumeAttachment"): VolumeAttachmentStrategy,
    (_GROUP, "VolumeAttributesClass"): AttributesClassStrategy,
}
