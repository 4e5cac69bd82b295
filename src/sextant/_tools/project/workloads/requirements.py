"""Keeps a service from starting as a workload without what its Compose file demands."""

from collections.abc import Sequence
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.projects import resource_name
from sextant._tools.project.containers.demands import refuse_unmet
from sextant._tools.project.containers.mount_rules import create_folder
from sextant._tools.project.errors import DevError
from sextant._tools.project.workloads.translation import Translation

_AS_CONTAINERS = "Or run the services as containers, which support more settings: 'sextant dev --docker' does."
_ONLY_KUBERNETES = "Manifests for another cluster can use only Kubernetes' own fields, and no file of this machine."


def require_demands(
    translation: Translation, objects: Sequence[JSONObject], *, is_local: bool, outcome: str = "nothing is started"
) -> None:
    """Raise if one of the translation's workloads among ``objects`` lacks what its service demands.

    ``is_local`` says whether they are for this machine's cluster. The refusal begins with ``outcome``.
    Absent folders are created.
    """
    workloads = [obj for obj in translation.objects if obj["kind"] in ("Deployment", "Job") and obj in objects]
    deployed = {obj["metadata"]["name"] for obj in workloads}
    if refusals := [one.refusal for name, one in translation.deferred.items() if one.refusal and name in deployed]:
        raise DevError("\n".join(refusals))
    unmet = (one for one in translation.unmet if resource_name(one.service) in deployed or one.key == "provider")
    refuse_unmet(unmet, _AS_CONTAINERS if is_local else _ONLY_KUBERNETES, outcome)
    for workload in workloads:
        for volume in workload["spec"]["template"]["spec"].get("volumes", ()):
            if "hostPath" in volume:
                create_folder(Path(volume["hostPath"]["path"]))
