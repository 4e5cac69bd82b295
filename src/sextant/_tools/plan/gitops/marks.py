"""Connects a cluster's objects with the owners that keep them as their repositories declare them."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.deployers import not_rendered
from sextant._tools.plan.gitops.argo import tracking
from sextant._tools.plan.gitops.flux.owners import origin_of


def marks_of(obj: JSONObject) -> Iterator[tuple[str, str]]:
    """Yield the API group and the key of each owner that has marked a live object as its own."""
    for api_group in ("kustomize.toolkit.fluxcd.io", "helm.toolkit.fluxcd.io"):
        if key := origin_of(obj, api_group):
            yield api_group, key
    if instance := tracking.instance_of(obj):
        yield "argoproj.io", instance.rpartition("_")[2]


def correcting_mark(owner: JSONObject) -> tuple[str, str] | None:
    """Return an owner's mark, as ``marks_of`` has it, if the owner corrects drift."""
    ref = ObjectRef.of(owner)
    match ref.kind if not_rendered(ref) else "", owner.get("spec"):
        case _, {"suspend": True} | {"syncPolicy": {"automated": {"enabled": False}}}:
            return None
        case ("Kustomization", _) | ("HelmRelease", {"driftDetection": {"mode": "enabled"}}):
            return ref.group, meta.key_of(owner)
        case "Application", {"syncPolicy": {"automated": {"selfHeal": True}}}:
            return ref.group, ref.name
    return None
