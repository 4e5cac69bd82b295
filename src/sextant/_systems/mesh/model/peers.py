"""Peer metadata: how a workload is named in the metrics of the proxies that it talks to."""

import re
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple, Self

from sextant._shared.foundation.formats.jsonio import JSONMapping

CANONICAL_NAME: Final = "service.istio.io/canonical-name"
CANONICAL_REVISION: Final = "service.istio.io/canonical-revision"
NAME_LABELS: Final = (CANONICAL_NAME, "app.kubernetes.io/name", "app")
REVISION_LABELS: Final = (CANONICAL_REVISION, "app.kubernetes.io/version", "version")
_UNSAFE: Final = re.compile(r"[^\w.-]", re.ASCII)


class Peer(NamedTuple):
    """A workload's values of Istio's standard metric labels. An empty one is reported as ``unknown``."""

    workload: str
    namespace: str
    service: str
    revision: str
    app: str
    version: str

    @classmethod
    def of(cls, workload: str, namespace: str, labels: Mapping[str, str]) -> Self:
        return cls(
            workload,
            namespace,
            _first(labels, NAME_LABELS) or workload[:63].strip("-_."),
            _first(labels, REVISION_LABELS) or "latest",
            _first(labels, NAME_LABELS[:0:-1]),
            _first(labels, REVISION_LABELS[:0:-1]),
        )

    @property
    def text(self) -> str:
        """The form in certificates and endpoint metadata: the fields, separated by semicolons."""
        return ";".join(_UNSAFE.sub("_", value[:253]) for value in self)


def _first(labels: Mapping[str, str], keys: Sequence[str]) -> str:
    return next(filter(None, map(labels.get, keys)), "")


def workload_name(meta: JSONMapping, holder: str = "") -> str:
    """Return the name of the Deployment, CronJob or other controller of the pod with this metadata.

    As in Istio, it is derived from the name of the pod's direct owner, so no other object is read. A pod without an
    owner is named after its canonical service, so that equal pods share their configuration, or else after itself.
    If the metadata is a template's, ``holder`` is the name of its object.
    """
    labels = meta.get("labels") or {}
    if chosen := labels.get("service.istio.io/workload-name"):
        return str(chosen)
    owners = (meta.get("ownerReferences") or ()) if meta.get("generateName") else ()
    owner: JSONMapping = next((owner for owner in owners if owner.get("controller")), {})
    name = str(
        holder or owner.get("name") or _first(labels, NAME_LABELS) or meta.get("name") or meta.get("generateName") or ""
    )
    match owner.get("kind"):
        case "ReplicaSet":
            digest = _first(labels, ("pod-template-hash", "rollouts-pod-template-hash"))
            return name.removesuffix(f"-{digest}") if digest else name
        case "ReplicationController":
            return str(labels.get("deploymentconfig") or name)
        case "Job":
            return re.sub(r"(?<=.)-\d{8,10}$", "", name)
    return name
