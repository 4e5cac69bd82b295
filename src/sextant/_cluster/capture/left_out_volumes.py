"""Naming the PersistentVolumes whose data an archive lacks. The archive's own store says which there are."""

from collections.abc import Iterable
from pathlib import PurePosixPath

import orjson

from sextant._cluster.capture.accepted_omissions import accepted_paths, is_within
from sextant._cluster.keys.encrypted_objects import decrypted
from sextant._cluster.layout import Layout
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._systems.etcd.engine import KeyValue

VOLUME_KEYS = b"/registry/persistentvolumes/"
_PROVISIONED_BY, _PROVISIONER = "pv.kubernetes.io/provisioned-by", "sextant.dev/local"
_CREATED = "sextant.dev/directory-created"
"""A node sets this annotation when it makes a provisioned volume's directory."""
_NO_SOURCES = ("capacity", "claimRef", "nodeAffinity")


def left_out_volumes(layout: Layout, stored: list[KeyValue], saved: Iterable[str]) -> list[str]:
    """Describe each of the ``stored`` PersistentVolumes that may hold data, and is none of the ``saved`` folders."""
    names = {PurePosixPath(folder).name for folder in saved}
    accepted = accepted_paths(layout) if stored else []
    found = []
    for pair in sorted(stored, key=lambda pair: pair.key):
        name = pair.key.removeprefix(VOLUME_KEYS).decode(errors="replace")
        try:
            volume = orjson.loads(decrypted(layout, pair))
        except orjson.JSONDecodeError:
            if name not in names:
                found.append(f"the volume {name}, whose object cannot be read")
            continue
        is_saved = name in names and _is_provisioned(volume)
        if _may_hold_data(volume) and not is_saved and not _is_accepted(volume, accepted):
            claim = volume["spec"]["claimRef"]
            found.append(
                f"the volume {name} of the claim {claim.get('namespace')}/{claim.get('name')} ({_place(volume)})"
            )
    return found


def _is_provisioned(volume: JSONObject) -> bool:
    return meta.annotations(volume).get(_PROVISIONED_BY) == _PROVISIONER


def _is_accepted(volume: JSONObject, accepted: list[str]) -> bool:
    spec = volume["spec"]
    if export := spec.get("nfs"):
        return is_within(f"{export['server']}:{export['path']}", accepted)
    folder = spec.get("hostPath") or spec.get("local")
    return folder is not None and is_within(folder["path"], accepted)


def _may_hold_data(volume: JSONObject) -> bool:
    """Whether a volume has been claimed, is not about to be deleted and, if provisioned, has got its directory."""
    spec, phase = volume["spec"], (volume.get("status") or {}).get("phase")
    is_going = phase == "Released" and spec.get("persistentVolumeReclaimPolicy") == "Delete"
    is_unused = _is_provisioned(volume) and _CREATED not in meta.annotations(volume)
    return bool(spec.get("claimRef")) and not is_going and not is_unused


def _place(volume: JSONObject) -> str:
    if _is_provisioned(volume):
        return "not on this machine"
    for kind, source in volume["spec"].items():
        if isinstance(source, dict) and kind not in _NO_SOURCES:
            detail = source.get("path") or source.get("driver")
            return f"{kind} {detail!r}" if detail else str(kind)
    return "of no known type"
