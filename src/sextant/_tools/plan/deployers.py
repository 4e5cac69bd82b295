"""The objects of Flux and Argo CD that deploy others, which only ``--gitops`` follows."""

from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.report import Unchecked

_DEPLOYERS = {
    ("helm.toolkit.fluxcd.io", "HelmRelease"),
    ("kustomize.toolkit.fluxcd.io", "Kustomization"),
    ("argoproj.io", "Application"),
    ("argoproj.io", "ApplicationSet"),
}


def not_rendered(ref: ObjectRef) -> Unchecked | None:
    """Return a gap if an object deploys others from a repository, which may have changed even if the object has not."""
    if (ref.group, ref.kind) not in _DEPLOYERS:
        return None
    return Unchecked(f"what {ref.kind}s deploy", "what it deploys was not rendered; --gitops does that", ref)
