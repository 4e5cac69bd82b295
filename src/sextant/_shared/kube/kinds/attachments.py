"""The names by which nodes and the attach/detach controller refer to an attached CSI volume."""

import hashlib

CONTROLLER_MANAGED = "volumes.kubernetes.io/controller-managed-attach-detach"
"""The annotation of a Node that leaves attaching to the controller, and reports ``status.volumesInUse``."""


def unique_volume_name(driver: str, handle: str) -> str:
    """Return a volume's name in a Node's ``status.volumesInUse`` and ``status.volumesAttached``."""
    return f"kubernetes.io/csi/{driver}^{handle}"


def attachment_name(driver: str, handle: str, node: str) -> str:
    """Return the name of the VolumeAttachment of a volume to a node."""
    return "csi-" + hashlib.sha256(f"{handle}{driver}{node}".encode()).hexdigest()
