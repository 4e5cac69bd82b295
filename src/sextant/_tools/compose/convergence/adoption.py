"""Adopts the volumes that Docker Compose has made for a project.

Such a volume has a claim in the engine's namespace, where the project's workloads cannot mount it. The engine moves it
into the claim that ``sextant compose`` and ``dev`` would have made. Its name and its files stay as they are, so Docker
Compose goes on using it. From then on it does not matter who has made it.
"""

import re
from collections.abc import Collection

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.claim_names import object_name
from sextant._shared.kube.kinds.project_names import EXTERNAL_ANNOTATION, HOME_LABEL, PROJECT_LABEL, VOLUME_ANNOTATION
from sextant._tools.compose import labels
from sextant._tools.compose.convergence.anonymous import anonymous_claim, anonymous_extension
from sextant._tools.compose.engine.client import CONFLICT, ignoring
from sextant._tools.compose.engine.project import Container, Project, list_containers, place_of
from sextant._tools.compose.engine.volumes import list_volumes, mounted


def adopt_volumes(project: Project, names: Collection[str]) -> None:
    """Adopt those of the volumes ``names`` that Docker Compose has made for the project."""
    listed = list_volumes(project).values() if names else ()
    if not (volumes := [one for one in listed if one["Name"] in names and not (place_of(one) or one["Options"])]):
        return
    containers = list_containers(project.engine)
    declared = project.definition.model.document.get("volumes", {}).values() if project.definition else ()
    external = {entry["name"] for entry in declared if entry.get("external")}
    for volume in volumes:
        users = [one for one in containers if volume["Name"] in mounted([one])]
        has_pod = any(one.is_active and not one.place for one in users)  # which names the present claim
        if has_pod or volume["Name"] in external:
            continue
        if project.owns(volume):
            _adopt_named(project, volume)
        elif users and _is_anonymous_of(project, volume, users[-1]):  # the oldest has it, and others borrow it
            _adopt_anonymous(project, volume, users[-1])


def _adopt_named(project: Project, volume: JSONObject) -> None:
    assert project.place is not None
    name = volume["Name"]
    extension = {
        "Project": project.place[0],
        "Namespace": project.place[1],
        "Claim": object_name(name),
        "ClaimLabels": {PROJECT_LABEL: project.place[0], HOME_LABEL: project.place[1]},
        "ClaimAnnotations": {VOLUME_ANNOTATION: name, EXTERNAL_ANNOTATION: "false"},
    }
    with ignoring(CONFLICT):  # the claim has other data, or running workloads have this volume through a twin
        _move(project, name, volume["Labels"] | {labels.VOLUME_NAME: name}, extension)


def _is_anonymous_of(project: Project, volume: JSONObject, container: Container) -> bool:
    if not (project.has(container) and container.number and re.fullmatch("[0-9a-f]{64}", volume["Name"])):
        return False
    host_config = project.engine.get(f"{container.path}/json")["HostConfig"]
    is_named_in_file = any(text.startswith(f"{volume['Name']}:") for text in host_config["Binds"] or ())
    return not is_named_in_file


def _adopt_anonymous(project: Project, volume: JSONObject, container: Container) -> None:
    from sextant._tools.compose.convergence.cluster.claims import vacate_claim

    name = volume["Name"]
    target = next(mount["Destination"] for mount in container.summary["Mounts"] if mount.get("Name") == name)
    claim = anonymous_claim(project, container.service, container.number, target)
    own_labels = (volume["Labels"] or {}) | {labels.ANONYMOUS_OF: container.service, labels.UNNAMED: ""}
    if claim and vacate_claim(project, claim):
        del own_labels[labels.UNNAMED]  # `volume prune` must spare what `dev` may use
    else:
        claim = ""
    _move(project, name, own_labels, anonymous_extension(project, claim))


def _move(project: Project, name: str, new_labels: JSONObject, extension: JSONObject) -> None:
    project.engine.post("/volumes/create", {"move": True}, {"Name": name, "Labels": new_labels, "Sextant": extension})
