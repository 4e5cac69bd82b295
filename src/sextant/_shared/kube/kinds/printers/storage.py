"""Table printers for volumes, claims, storage classes, CSI objects and dynamic resources."""

from typing import TYPE_CHECKING, Any

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.defaultclass import storage_class_of
from sextant._shared.kube.kinds.printers.cells import NONE, UNSET, Printer, age, columns, name_of, part

if TYPE_CHECKING:
    from sextant._shared.foundation.formats.jsonio import JSONObject

_MODES = {"ReadWriteOnce": "RWO", "ReadOnlyMany": "ROX", "ReadWriteMany": "RWX", "ReadWriteOncePod": "RWOP"}
_DEFAULT_CLASS = "storageclass.kubernetes.io/is-default-class"


def _modes(found: list[str] | None) -> str:
    return ",".join(short for mode, short in _MODES.items() if mode in (found or []))


def _phase(obj: JSONObject) -> str:
    return "Terminating" if meta.deletion_timestamp(obj) else part(obj, "status").get("phase") or ""


def _persistent_volume(obj: JSONObject, now: float) -> list[Any]:
    spec = obj.get("spec") or {}
    claim = spec.get("claimRef")
    return [
        name_of(obj),
        part(spec, "capacity").get("storage") or "",
        _modes(spec.get("accessModes")),
        spec.get("persistentVolumeReclaimPolicy") or "",
        _phase(obj),
        f"{claim.get('namespace', '')}/{claim.get('name', '')}" if claim else "",
        storage_class_of(obj),
        spec.get("volumeAttributesClassName") or UNSET,
        part(obj, "status").get("reason") or "",
        age(obj, now),
        spec.get("volumeMode") or UNSET,
    ]


def _persistent_volume_claim(obj: JSONObject, now: float) -> list[Any]:
    spec, status = obj.get("spec") or {}, obj.get("status") or {}
    bound = bool(spec.get("volumeName"))
    return [
        name_of(obj),
        _phase(obj),
        spec.get("volumeName") or "",
        part(status, "capacity").get("storage") or "" if bound else "",
        _modes(status.get("accessModes")) if bound else "",
        storage_class_of(obj),
        spec.get("volumeAttributesClassName") or UNSET,
        age(obj, now),
        spec.get("volumeMode") or UNSET,
    ]


def _storage_class(obj: JSONObject, now: float) -> list[Any]:
    is_default = meta.annotations(obj).get(_DEFAULT_CLASS) == "true"
    return [
        f"{name_of(obj)} (default)" if is_default else name_of(obj),
        obj.get("provisioner") or "",
        obj.get("reclaimPolicy") or "Delete",
        obj.get("volumeBindingMode") or UNSET,
        bool(obj.get("allowVolumeExpansion")),
        age(obj, now),
    ]


def _attributes_class(obj: JSONObject, now: float) -> list[Any]:
    return [name_of(obj), obj.get("driverName") or "", age(obj, now)]


def _volume_attachment(obj: JSONObject, now: float) -> list[Any]:
    spec = obj.get("spec") or {}
    volume = part(spec, "source").get("persistentVolumeName") or ""
    attached = bool(part(obj, "status").get("attached"))
    return [name_of(obj), spec.get("attacher") or "", volume, spec.get("nodeName") or "", attached, age(obj, now)]


def _csi_node(obj: JSONObject, now: float) -> list[Any]:
    return [name_of(obj), len(part(obj, "spec").get("drivers") or []), age(obj, now)]


def _csi_driver(obj: JSONObject, now: float) -> list[Any]:
    spec = obj.get("spec") or {}
    tokens = [row.get("audience") or "" for row in spec.get("tokenRequests") or []]
    return [
        name_of(obj),
        spec.get("attachRequired", True),
        spec.get("podInfoOnMount", False),
        spec.get("storageCapacity", False),
        ",".join(tokens) if tokens else UNSET,
        spec.get("requiresRepublish", False),
        ",".join(spec.get("volumeLifecycleModes") or []) or NONE,
        age(obj, now),
    ]


def _storage_capacity(obj: JSONObject, _now: float) -> list[Any]:
    return [name_of(obj), obj.get("storageClassName") or "", obj.get("capacity") or UNSET]


def _resource_claim(obj: JSONObject, now: float) -> list[Any]:
    return [name_of(obj), _claim_state(obj), age(obj, now)]


def _claim_state(obj: JSONObject) -> str:
    status = obj.get("status") or {}
    words = ["deleted"] if meta.deletion_timestamp(obj) else []
    if not status.get("allocation"):
        return ",".join([*words, "pending"]) if not words else "deleted"
    words.append("allocated")
    if status.get("reservedFor"):
        words.append("reserved")
    return ",".join(words)


def _resource_slice(obj: JSONObject, now: float) -> list[Any]:
    spec = obj.get("spec") or {}
    pool = part(spec, "pool").get("name") or ""
    return [name_of(obj), spec.get("nodeName") or "", spec.get("driver") or "", pool, age(obj, now)]


def _plain(obj: JSONObject, now: float) -> list[Any]:
    return [name_of(obj), age(obj, now)]


_DRIVER_COLUMNS = "Name,AttachRequired:b,PodInfoOnMount:b,StorageCapacity:b,TokenRequests,RequiresRepublish:b,Modes,Age"
_VOLUME_COLUMNS = "Name,Capacity,Access Modes,Reclaim Policy,Status,Claim,StorageClass,VolumeAttributesClass,Reason,Age"
_STORAGE = "storage.k8s.io"
_RESOURCE = "resource.k8s.io"
PRINTERS = {
    ("", "PersistentVolume"): Printer(columns(_VOLUME_COLUMNS, "VolumeMode"), _persistent_volume),
    ("", "PersistentVolumeClaim"): Printer(
        columns("Name,Status,Volume,Capacity,Access Modes,StorageClass,VolumeAttributesClass,Age", "VolumeMode"),
        _persistent_volume_claim,
    ),
    (_STORAGE, "StorageClass"): Printer(
        columns("Name,Provisioner,ReclaimPolicy,VolumeBindingMode,AllowVolumeExpansion,Age"), _storage_class
    ),
    (_STORAGE, "VolumeAttributesClass"): Printer(columns("Name,DriverName,Age"), _attributes_class),
    (_STORAGE, "VolumeAttachment"): Printer(columns("Name,Attacher,PV,Node,Attached,Age"), _volume_attachment),
    (_STORAGE, "CSINode"): Printer(columns("Name,Drivers:i,Age"), _csi_node),
    (_STORAGE, "CSIDriver"): Printer(columns(_DRIVER_COLUMNS), _csi_driver),
    (_STORAGE, "CSIStorageCapacity"): Printer(columns("Name,StorageClassName,Capacity"), _storage_capacity),
    (_RESOURCE, "DeviceClass"): Printer(columns("Name,Age"), _plain),
    (_RESOURCE, "ResourceClaim"): Printer(columns("Name,State,Age"), _resource_claim),
    (_RESOURCE, "ResourceClaimTemplate"): Printer(columns("Name,Age"), _plain),
    (_RESOURCE, "ResourceSlice"): Printer(columns("Name,Node,Driver,Pool,Age"), _resource_slice),
}
