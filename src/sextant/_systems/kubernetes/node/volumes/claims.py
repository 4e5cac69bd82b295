"""Resolving PersistentVolumeClaims to host paths on this node."""

import logging
import os
from collections.abc import Callable
from pathlib import Path

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import fsync_dir
from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.kube.apimachinery.node_affinity import fits_node
from sextant._shared.kube.kinds.docker_annotations import SAME_VOLUME, annotation
from sextant._systems.kubernetes.node.volumes.sources import Context, VolumePendingError, VolumeSourceError

logger = logging.getLogger("sextant.node.volumes")


class ClaimError(VolumePendingError):
    """A PersistentVolumeClaim has no mountable volume yet."""


def claim_name(volume: JSONMapping, pod: JSONMapping) -> str:
    """Return the name of a volume's PVC, explicit or generated; "" if it has none."""
    if "ephemeral" in volume:
        return f"{pod['metadata']['name']}-{volume['name']}"
    return str((volume.get("persistentVolumeClaim") or {}).get("claimName") or "")


def read_only_claims(pod: JSONMapping) -> set[str]:
    """Return the names of the pod's volumes that are read-only, whatever the volumeMounts say."""
    volumes = pod["spec"].get("volumes") or ()
    return {
        volume["name"]
        for volume in volumes
        if (volume.get("persistentVolumeClaim") or volume.get("csi") or volume.get("nfs") or {}).get("readOnly")
    }


async def bound_claim(
    volume: JSONMapping, context: Context, *, any_type: bool = False
) -> tuple[JSONMapping, JSONMapping]:
    """Return the claim that a pod's volume references, and its PersistentVolume.

    Raises:
        ClaimError: the claim is missing, about to go, not bound, or another pod's.
        VolumeSourceError: this node cannot mount the volume. With ``any_type``, only its node affinity counts.

    """
    pod, name = context.pod, claim_name(volume, context.pod)
    claim = await context.objects.get("PersistentVolumeClaim", context.namespace, name)
    if claim is None:
        raise ClaimError(f'failed to fetch PVC from API server: persistentvolumeclaims "{name}" not found')
    protected = "kubernetes.io/pvc-protection" in (claim["metadata"].get("finalizers") or ())
    if claim["metadata"].get("deletionTimestamp") and not protected:
        raise ClaimError("PVC is being deleted")
    owners = claim["metadata"].get("ownerReferences") or ()
    if "ephemeral" in volume and all(owner["uid"] != pod["metadata"]["uid"] for owner in owners):
        text = f"PVC {context.namespace}/{name} was not created for pod {context.namespace}/{pod['metadata']['name']}"
        raise ClaimError(f"{text} (pod is not owner)")
    if (claim.get("status") or {}).get("phase") != "Bound":
        raise ClaimError("PVC is not bound")
    persistent = await context.objects.get("PersistentVolume", "", claim["spec"]["volumeName"])
    if persistent is None:
        raise ClaimError(
            f'failed to fetch PV from API server: persistentvolumes "{claim["spec"]["volumeName"]}" not found'
        )
    if original := annotation(persistent, SAME_VOLUME):
        persistent = await context.objects.get("PersistentVolume", "", original)
        if persistent is None:
            raise ClaimError(f'the volume "{original}", which the claim "{name}" shares, has been deleted')
    _check_affinity(persistent, context.node)
    if not any_type:
        _check_type(persistent)
    return claim, persistent


def _check_affinity(volume: JSONMapping, node: JSONMapping) -> None:
    name, spec = volume["metadata"]["name"], volume["spec"]
    required = (spec.get("nodeAffinity") or {}).get("required")
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}
    if not fits_node({"affinity": affinity}, node):
        raise VolumeSourceError(f'NodeAffinity check failed for volume "{name}" : no matching NodeSelectorTerms')


def _check_type(volume: JSONMapping) -> None:
    name, spec = volume["metadata"]["name"], volume["spec"]
    if spec.get("volumeMode") == "Block" and "csi" not in spec:
        raise VolumeSourceError(f'volume "{name}" has volumeMode Block, which this node supports only with CSI')
    if not spec.keys() & {"local", "hostPath", "csi", "nfs"}:
        raise VolumeSourceError(_unsupported(spec))


def persistent_directory(data_dir: Path) -> Path:
    """Return the directory of the volumes that this node provisions."""
    return data_dir / "volumes"


def is_provisioned(volume: JSONMapping, own: Path) -> bool:
    """Whether Sextant provisioned this local PersistentVolume. No I/O.

    ``own`` is this node's directory of provisioned volumes. The volume's path need not be below it, since the data
    directory may have moved.
    """
    metadata, path = volume["metadata"], Path((volume["spec"].get("local") or {}).get("path") or "")
    provisioner = (metadata.get("annotations") or {}).get("pv.kubernetes.io/provisioned-by")
    return provisioner == "sextant.dev/local" and path.parts[-3:] == (own / metadata["name"]).parts[-3:]


def host_directory(volume: JSONMapping, own: Path | None) -> Path | None:
    """Return the directory of a ``hostPath`` or ``local`` PersistentVolume; None for other types.

    ``own`` is this node's directory of provisioned volumes. A provisioned volume is there, or with a further node of
    the same data directory, and may not exist yet. The path that the object names may be another cluster's.
    """
    if own is not None and is_provisioned(volume, own):
        here: Path = own / volume["metadata"]["name"]
        tail = Path(volume["spec"]["local"]["path"]).parts[-5:]  # of a further node: nodes/NUMBER/node/volumes/NAME
        further = own.parent.parent.joinpath(*tail)
        return further if tail[0] == "nodes" and not presence.is_dir(here) and presence.is_dir(further) else here
    source = volume["spec"].get("hostPath") or volume["spec"].get("local")
    return Path(source["path"]) if source else None


def local_place(volume: JSONMapping, own: Path, translate: Callable[[Path], Path] = Path) -> Path:
    """Return the host path of a ``local`` PersistentVolume.

    If it belongs in ``own``, this node's directory of provisioned volumes, it is created there. ``translate`` maps
    the kubelet's standard paths to this node's.
    """
    name, path = volume["metadata"]["name"], host_directory(volume, own)
    assert path is not None, "the volume is local"
    path = translate(path)
    if path == own / name:
        own.mkdir(parents=True, exist_ok=True, mode=0o700)
        if not presence.is_dir(path):
            if os.path.isdir(named := volume["spec"]["local"]["path"]):  # noqa: PTH112 - it may be unreadable
                logger.warning(
                    "volume %s starts empty in %s: another data directory's %s is not used", name, own, named
                )
            make_shared_directory(path)  # nobody but the containers gets past the directory above
            for directory in (own, own.parent):  # or a power cut could lose the volume, with files that were synced
                fsync_dir(directory)
    if not presence.exists(path):
        raise VolumeSourceError(f'path "{path}" does not exist')
    return path


def make_shared_directory(place: Path, mode: int = 0o777, group: int | None = None) -> None:
    """Create a directory that any user may write. Even after a crash, it has its mode and group or does not exist."""
    unfinished = place.with_name(f".{place.name}.new")
    unfinished.mkdir(parents=True, exist_ok=True)
    if group is not None:
        os.chown(unfinished, -1, group)
    unfinished.chmod(mode)
    unfinished.rename(place)


def _unsupported(spec: JSONMapping) -> str:
    kinds = [key for key, value in spec.items() if isinstance(value, dict) and key not in _NO_SOURCES]
    return f"type {', '.join(kinds)!r} is not supported by this node, only csi, hostPath, local and nfs are"


_NO_SOURCES = ("capacity", "claimRef", "nodeAffinity")
