"""Anonymous volumes: mounts without a source, and an image's ``VOLUME``.

A new container inherits those of the one that it replaces. A first replica's are in the claims that ``dev`` has for
those paths. A built image's folder of dependencies is the exception to both, so that a new build takes effect.
"""

import os
import posixpath
from collections.abc import Iterable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.project_names import DISPOSABLE_ANNOTATION, EXTERNAL_ANNOTATION, PROJECT_LABEL
from sextant._tools.compose import labels
from sextant._tools.compose.engine.project import Container, Project
from sextant._tools.compose.engine.volumes import claim_of, list_volumes, mounted
from sextant._tools.project.workloads.volumes import anonymous_volume, holds_dependencies


def add_anonymous_volumes(project: Project, body: JSONObject, image: JSONObject, old: Container | None) -> None:
    """Give a source to each anonymous volume in the body that creates a replica, in place of ``old`` if any."""
    assert project.definition is not None
    service = body["Labels"][labels.SERVICE]
    is_built = bool(project.definition.builder_of(service))
    is_rebuilt = is_built and old is not None and old.summary["ImageID"] != image["Id"]
    inherited = {mount["Destination"]: mount.get("Name") for mount in (old.summary["Mounts"] if old else ())}
    for mount in _sourceless_mounts(project, body["HostConfig"], image):
        target = mount["Target"]
        is_there = target in inherited and inherited[target] in list_volumes(project)  # a restore may have taken it
        if is_there and not (is_rebuilt and holds_dependencies(target)):
            mount["Source"] = inherited[target]
            continue
        claim = anonymous_claim(project, service, int(body["Labels"][labels.NUMBER]), target)
        own_labels = mount.get("VolumeOptions", {}).get("Labels", {}) | {labels.ANONYMOUS_OF: service}
        mount["Source"] = _volume(project, claim, own_labels)


def anonymous_claim(project: Project, service: str, number: int, target: str) -> str:
    """Return the claim that ``dev`` has for a replica's anonymous volume at ``target``, or "" if it has none."""
    definition = project.definition
    is_built = bool(definition and service in definition.services and definition.builder_of(service))
    of_pod = anonymous_volume(f"{project.name}-{service}", target, is_built=is_built, replicas=number)
    return str(of_pod["name"]) if "persistentVolumeClaim" in of_pod else ""


def anonymous_extension(project: Project, claim: str) -> JSONObject:
    """Return the extension of an anonymous volume. Without a ``claim``, the engine names one."""
    assert project.place is not None
    return {
        "Project": project.place[0],
        "Namespace": project.place[1],
        "Claim": claim,
        "ClaimLabels": {PROJECT_LABEL: project.place[0]},
        "ClaimAnnotations": {EXTERNAL_ANNOTATION: "false", DISPOSABLE_ANNOTATION: "true"},
    }


def _sourceless_mounts(project: Project, host_config: JSONObject, image: JSONObject) -> list[JSONObject]:
    """Add a mount for each ``VOLUME`` that has none, and return all that lack a source."""
    mounts = host_config.setdefault("Mounts", [])
    taken = ["/", *(mount["Target"] for mount in mounts), *host_config.get("Tmpfs", ())]
    taken += [text.split(":")[1] for text in host_config.get("Binds", ())]
    for text in host_config.get("VolumesFrom", ()):
        lender = project.engine.get(f"/containers/{text.partition(':')[0]}/json")
        taken += [mount["Destination"] for mount in lender["Mounts"]]
    declared = _clean(image["Config"].get("Volumes") or ())
    mounts += [{"Type": "volume", "Target": target} for target in sorted(declared - _clean(taken))]
    return [mount for mount in mounts if mount["Type"] == "volume" and not mount.get("Source")]


def _clean(paths: Iterable[str]) -> set[str]:
    return {posixpath.normpath("/" + path.lstrip("/")) for path in paths}


def _volume(project: Project, claim: str, own_labels: dict[str, str]) -> str:
    """Return the volume of ``claim``, or without one a new volume."""
    if claim:
        for name, volume in list_volumes(project).items():
            if claim_of(project, volume) == claim:
                return name
    extension = anonymous_extension(project, claim)
    # `volume prune` takes only what the engine has named, and must spare what `dev` may use.
    body = {"Name": os.urandom(32).hex() if claim else "", "Labels": own_labels, "Sextant": extension}
    return str(project.engine.post("/volumes/create", body=body)["Name"])


def anonymous_volumes(project: Project, containers: Iterable[Container]) -> list[JSONObject]:
    """Return the anonymous volumes of some containers, without those that they have borrowed."""
    owners = {(name, one.service) for one in containers for name in mounted([one])}
    volumes = project.volumes() if owners else []
    return [one for one in volumes if (one["Name"], (one["Labels"] or {}).get(labels.ANONYMOUS_OF)) in owners]
