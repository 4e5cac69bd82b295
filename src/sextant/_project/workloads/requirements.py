"""Keeps a service from starting as a workload without what its Compose file demands."""

from collections.abc import Iterable, Sequence
from pathlib import Path

from sextant._project.compose_file.loading import Model
from sextant._project.containers.demands import refuse_unmet
from sextant._project.containers.mount_rules import create_folder
from sextant._project.errors import DevError
from sextant._project.sources.boundary import Boundary
from sextant._project.workloads.mounts import Mounter
from sextant._project.workloads.service import Service
from sextant._project.workloads.translation import Translation
from sextant.api._projects import ProjectService, resource_name
from sextant.foundation.jsonio import JSONObject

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


def require_mounts_of_existing(model: Model, boundary: Boundary, services: Iterable[ProjectService]) -> None:
    """Raise if a service was created without a writable mount, as releases up to 0.3.0 did after a warning."""
    if problems := problems_of_existing(model, boundary, services):
        refusal = "nothing is started, as a service would lack a mount that it may write to:"
        raise DevError("\n  ".join([refusal, *problems]))


def problems_of_existing(model: Model, boundary: Boundary, services: Iterable[ProjectService]) -> list[str]:
    problems = []
    for service in (service for service in services if service.name in model.document["services"]):
        container = service.workload["spec"]["template"]["spec"]["containers"][0]
        mounted = {mount["mountPath"] for mount in container.get("volumeMounts") or ()}
        problems += [
            f"service {service.name} was created without its mount at {target}: save any files there with 'cp', "
            "then recreate it with 'up', and --allow-path for a path outside the project"
            for target in sorted(_targets_at_risk(model, boundary, service.name) - mounted)
        ]
    return problems


def _targets_at_risk(model: Model, boundary: Boundary, key: str) -> set[str]:
    """Return the paths of the service's writable mounts that are missing unless a flag allows them."""
    mounter = Mounter(model, Boundary(boundary.root), [], is_local=True)
    scratch = Service(key, resource_name(key), {}, [], template={"spec": {"containers": [{}]}})
    mounter.mount_all(scratch, replicas=1)
    return {mount.target for mount in mounter.missing if mount.target}
