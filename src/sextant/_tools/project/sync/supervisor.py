"""Putting ``supervisor.sh`` into an image, and a container's command under it."""

import asyncio
import logging
import posixpath
from collections.abc import Sequence
from dataclasses import replace
from importlib import resources
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.platform.packages import install_hint
from sextant._shared.images.building.builder import extend_image
from sextant._shared.images.building.layers import Entry
from sextant._shared.images.building.recipe import Recipe
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.kube.kinds.project_names import WRITABLE_FOR_SYNC_ANNOTATION
from sextant._shared.kube.kinds.projects import DEPENDS_ON_ANNOTATION
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._tools.project.builds.building import Artifact
from sextant._tools.project.manifests import workloads
from sextant._tools.project.sync.paths import HOME, STATE, SUPERVISOR

logger = logging.getLogger("sextant.dev")

_LABEL = "sextant.dev/supervisor"
_MAX_STOP_SECONDS = 20
"""A sync must answer within 30 s, its restart included."""
_INIT_SYSTEMS = ("init", "systemd", "s6-svscan", "runit-init", "my_init")


async def add_supervisor(artifact: Artifact, busybox: Path | None) -> Artifact:
    """Return the artifact with a last layer of BusyBox and the supervisor; unchanged without a ``busybox``."""
    if busybox is None:
        return artifact
    script = (resources.files("sextant._tools.project.sync") / "supervisor.sh").read_bytes()
    tree = {HOME: Entry(), STATE: Entry(mode=0o1777), SUPERVISOR[0]: Entry(busybox), SUPERVISOR[2]: Entry(script)}
    try:
        image = await asyncio.to_thread(extend_image, artifact.image, {"file sync": tree}, Recipe(labels={_LABEL: ""}))
    except InvalidArgumentError as error:  # it is for another processor, for example
        logger.warning("cannot add BusyBox to %s: %s", artifact.source.name, error)
        return artifact
    return replace(artifact, image=image, process=image.config().process)


def supervise(artifact: Artifact, users: Sequence[tuple[JSONObject, JSONObject]], token: str) -> str:
    """Put the (workload, container) pairs in ``users`` under the supervisor, or change none and return why not.

    ``token`` identifies the build in a pod annotation.
    """
    if _LABEL not in (artifact.process.get("Labels") or {}):
        return f"it needs a statically linked BusyBox on this machine ({install_hint('busybox-static')})"
    commands = [_command_line(container, artifact.process) for _, container in users]
    for (obj, container), command in zip(users, commands, strict=True):
        if obstacle := _obstacle(obj, container, command):
            return obstacle
    for (obj, container), command in zip(users, commands, strict=True):
        container |= {"command": [*SUPERVISOR, "init"], "args": command}
        if _is_read_only(container):
            container["securityContext"] = container["securityContext"] | {"readOnlyRootFilesystem": False}
        annotations = workloads.section(pod_template(obj) or {}, "metadata", "annotations")
        annotations[f"{workloads.SYNC_ANNOTATION}{container.get('name')}"] = token
        _pass_grace_period(obj, container)
    return ""


def _pass_grace_period(workload: JSONObject, container: JSONObject) -> None:
    """Pass a Compose service's grace period to the supervisor, which restarts it after a sync: it may be a database."""
    if DEPENDS_ON_ANNOTATION in (workload.get("metadata", {}).get("annotations") or {}):
        period = (pod_template(workload) or {})["spec"].get("terminationGracePeriodSeconds", _MAX_STOP_SECONDS)
        variable = {"name": "SEXTANT_STOP_SECONDS", "value": str(min(period, _MAX_STOP_SECONDS))}
        container["env"] = [*(container.get("env") or ()), variable]


def _command_line(container: JSONObject, process: JSONObject) -> list[str]:
    """Return the words that Kubernetes would run for a container whose image has the config ``process``."""

    def words(field: str) -> list[str]:
        return [workloads.literal(word) for word in process.get(field) or ()]

    arguments = container.get("args") or ([] if container.get("command") else words("Cmd"))
    return [*(container.get("command") or words("Entrypoint")), *arguments]


def _is_read_only(container: JSONObject) -> bool:
    return bool((container.get("securityContext") or {}).get("readOnlyRootFilesystem"))


def _obstacle(workload: JSONObject, container: JSONObject, command: list[str]) -> str:
    """Return why a container cannot run under the supervisor, or ""."""
    mounts = (posixpath.normpath(f"/{mount.get('mountPath')}") for mount in container.get("volumeMounts") or ())
    program = str(command[0]) if command else ""
    annotations = workload.get("metadata", {}).get("annotations") or {}
    if _is_read_only(container) and annotations.get(WRITABLE_FOR_SYNC_ANNOTATION) != "true":
        return "its file system is read-only"
    if any(mount.lstrip("/").partition("/")[0] in ("", HOME[1:]) for mount in mounts):
        return f"a volume hides {HOME}"
    if posixpath.basename(program) in _INIT_SYSTEMS:
        return f"{program} must be process 1"
    if "=" in program:
        return f"the name of {program} has an equals sign"
    return "" if program else "it has no command"
