"""Disks that can be attached to only one node at a time. Upstream counterpart: ``IsMultiAttachAllowed``."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.resources import CSIDRIVERS, PERSISTENTVOLUMES
from sextant._tools.plan.copy.mirror import Mirror
from sextant._tools.plan.model import Snapshot

_IN_TREE_DISKS = (
    "awsElasticBlockStore",
    "gcePersistentDisk",
    "azureDisk",
    "cinder",
    "vsphereVolume",
    "iscsi",
    "fc",
    "rbd",
)
_MADE_UP_DRIVERS = ("unknown", "not-csi")


def is_exclusive(claim: JSONObject, snapshot: Snapshot, mirror: Mirror) -> bool | None:
    """Whether a claim's volume must be detached from one node before another can use it. None if that is unknown."""
    volume = mirror.get(PERSISTENTVOLUMES, "", claim["spec"].get("volumeName", ""))
    spec = (volume or claim)["spec"]
    if {"ReadWriteMany", "ReadOnlyMany"} & set(spec.get("accessModes") or ()):
        return False
    if volume is None:
        return None
    if "csi" not in spec:
        return any(source in spec for source in _IN_TREE_DISKS)
    if driver := mirror.get(CSIDRIVERS, "", spec["csi"]["driver"]):
        return bool(driver["spec"].get("attachRequired", True))
    return True if snapshot.has_seen(CSIDRIVERS) and spec["csi"]["driver"] not in _MADE_UP_DRIVERS else None
