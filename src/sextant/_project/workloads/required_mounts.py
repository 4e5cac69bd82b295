"""Keeps a service from starting without a writable mount that it names: what it wrote there would be lost."""

from collections.abc import Iterable, Sequence
from pathlib import Path

from sextant._project.compose_file.loading import Model
from sextant._project.containers.mount_rules import create_folder, refuse_missing
from sextant._project.errors import DevError
from sextant._project.sources.boundary import Boundary
from sextant._project.workloads.mounts import Mounter
from sextant._project.workloads.service import Service
from sextant._project.workloads.translation import Translation
from sextant.api._projects import ProjectService, resource_name
from sextant.foundation.jsonio import JSONObject


def require_mounts(translation: Translation, objects: Sequence[JSONObject]) -> None:
    """Raise if one of the translation's workloads among ``objects`` lacks a writable mount or a protection.

    Absent folders are created.
    """
    workloads = [obj for obj in translation.objects if obj["kind"] in ("Deployment", "Job") and obj in objects]
    deployed = {obj["metadata"]["name"] for obj in workloads}
    if refusals := [one.refusal for name, one in translation.deferred.items() if one.refusal and name in deployed]:
        raise DevError("\n".join(refusals))
    missing = (mount for mount in translation.missing_mounts if resource_name(mount.service) in deployed)
    refuse_missing([f"service {mount.service}: {mount.problem}" for mount in missing])
    for workload in workloads:
        for volume in workload["spec"]["template"]["spec"].get("volumes", ()):
            if "hostPath" in volume:
                create_folder(Path(volume["hostPath"]["path"]))


def require_mounts_of_existing(model: Model, boundary: Boundary, services: Iterable[ProjectService]) -> None:
    """Raise if a service was created without such a mount, as releases up to 0.3.0 did after a warning."""
    refuse_missing(problems_of_existing(model, boundary, services))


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
