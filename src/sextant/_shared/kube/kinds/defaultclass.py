"""The choice of the default StorageClass or IngressClass."""

from collections.abc import Sequence

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta

STORAGE_DEFAULTS = ("storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class")
_CLASS_ANNOTATION = "volume.beta.kubernetes.io/storage-class"


def names_storage_class(claim: JSONObject) -> bool:
    """Whether a claim has chosen its class. An empty name is a choice too: no class at all."""
    has_annotation = _CLASS_ANNOTATION in meta.annotations(claim)
    return has_annotation or (claim.get("spec") or {}).get("storageClassName") is not None


def storage_class_of(obj: JSONObject) -> str:
    """Return the class of a claim or volume, or "". The beta annotation takes precedence over the field."""
    return meta.annotations(obj).get(_CLASS_ANNOTATION, (obj.get("spec") or {}).get("storageClassName") or "")


def default_of(classes: Sequence[JSONObject], marks: Sequence[str]) -> str:
    """Return the name of the default StorageClass or IngressClass, or "" if there is none.

    ``marks`` are the annotations that mark a default. Among several, the newest wins, then the first by name.
    """
    defaults = [item for item in classes if any(meta.annotations(item).get(mark) == "true" for mark in marks)]
    newest = max((meta.creation_timestamp(item) or "" for item in defaults), default="")
    return min((meta.name(item) for item in defaults if (meta.creation_timestamp(item) or "") == newest), default="")
