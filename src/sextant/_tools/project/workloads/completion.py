"""Completes translated workloads with what their images declare and what depends on the node. No I/O.

A project is translated before its images are built or pulled. Docker also gives a container the volumes, health check
and user of its image, so ``complete`` adds those later, to copies of the translation's objects. The other functions
choose the workloads' node, and prepare them for the review of their privileges.
"""

import posixpath
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

from sextant._shared.cri import folder_users
from sextant._shared.cri.annotations import DOCKER_SOCKET
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.kinds import compose_variables, docker_annotations
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests import workloads
from sextant._tools.project.manifests.ordering import DEPENDS_ON_ANNOTATION
from sextant._tools.project.workloads import docker_view, volumes
from sextant._tools.project.workloads.health import add_health_probes, limit_start
from sextant._tools.project.workloads.service import fill_from_image
from sextant._tools.project.workloads.translation import ImageDependentSettings, Translation

_ABOVE_TOKEN = ("/run", "/run/secrets", "/var/run", "/var/run/secrets")
"""In a read-only mount at one of these, the service account's token can get no mount point."""
_LAUNCHERS = ("sh", "bash", "python", "python3", "node", "npm", "npx", "yarn", "pnpm", "uv", "poetry", "java", "go")
"""Programs whose name does not tell what they run."""


@dataclass(frozen=True, slots=True)
class LocalNode:
    """The local cluster's node. Pods reach the machine at ``gateway``. ``name`` is empty if it is the only node."""

    gateway: str
    name: str = ""
    is_rootless: bool = False
    has_other_machines: bool = False


def complete(
    translation: Translation,
    objects: list[JSONObject],
    built: Mapping[str, JSONMapping],
    pulled: Mapping[str, JSONMapping],
    node: LocalNode | None,
) -> list[str]:
    """Give the translation's workloads among ``objects`` their images' volumes and health checks; return warnings.

    ``built`` has the images' configs by source, and ``pulled`` by image name. New claims are appended to ``objects``.
    """

    def config_of(settings: ImageDependentSettings) -> JSONMapping | None:
        return built.get(settings.source) if settings.source else pulled.get(settings.image)

    warnings = []
    templates = []
    for obj in _own_workloads(translation, objects):
        name = obj["metadata"]["name"]
        template = obj["spec"]["template"]
        settings = translation.deferred[name]
        config = config_of(settings)
        if config is None and not settings.source:
            warnings.append(f"service {name}: any VOLUME and HEALTHCHECK of {settings.image} are unknown and ignored")
        config = config or {}
        container = template["spec"]["containers"][0]
        add_health_probes(container, settings.healthcheck, config, is_awaited=settings.is_health_awaited)
        if node:
            limit_start(template, settings.healthcheck, config)
            _ask_for_docker_network(template)
            docker_view.add_image(obj, config)
            workloads.keep_files(obj, container)
        for other, read_only in [*settings.volumes_from.items(), (name, False)]:
            owner = translation.deferred[other]
            claims = _add_image_volumes(obj, owner, config_of(owner) or {}, is_local=bool(node), read_only=read_only)
            objects += [claim for claim in claims if claim not in objects]
        volumes.keep_one_writer(obj)
        read_only_paths = {one["mountPath"] for one in container.get("volumeMounts", ()) if "readOnly" in one}
        if read_only_paths.intersection(_ABOVE_TOKEN):
            template["spec"]["automountServiceAccountToken"] = False
        if settings.gateway_names and node:
            alias = {"ip": node.gateway, "hostnames": settings.gateway_names}
            template["spec"]["hostAliases"] = [*template["spec"].get("hostAliases", ()), alias]
        templates.append((template, config))
    if node and node.is_rootless:
        _name_folder_users(templates)
    return warnings


def conceal_variables(translation: Translation, objects: list[JSONObject]) -> None:
    """Move the values of the services' own variables into Secrets, which are put first in ``objects``.

    It comes last, since other steps read and extend those values.
    """
    translated = {workloads.describe(obj): obj for obj in translation.objects}
    for obj in _own_workloads(translation, objects):
        declared = translated[workloads.describe(obj)]["spec"]["template"]["spec"]["containers"][0].get("env") or ()
        name = compose_variables.secret_name(obj["metadata"]["name"])
        container = obj["spec"]["template"]["spec"]["containers"][0]
        if data := compose_variables.conceal(container, {entry["name"] for entry in declared}, name):
            metadata = {"name": name}
            if "namespace" in obj["metadata"]:
                metadata["namespace"] = obj["metadata"]["namespace"]
            objects.insert(0, {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data})


def restart_notes(translation: Translation, objects: Sequence[JSONObject], node: LocalNode | None) -> list[str]:
    """Name the services that another cluster than the local one runs again, although they have no ``restart``."""
    deployments = (
        obj["metadata"]["name"] for obj in _own_workloads(translation, objects) if obj["kind"] == "Deployment"
    )
    names = [name for name in deployments if not translation.deferred[name].has_restart_policy]
    if node or not names:
        return []
    return [f"unlike in Compose, a service without 'restart' runs again when it ends ({', '.join(names)})"]


def _ask_for_docker_network(template: JSONObject) -> None:
    """Annotate a pod template to get Docker's name server, and TCP probes that stop once the server is ready."""
    annotations = workloads.section(template, "metadata", "annotations")
    if not template["spec"].get("hostNetwork"):
        annotations[docker_annotations.DOCKER_RESOLVER] = "true"
    if "tcpSocket" in template["spec"]["containers"][0].get("readinessProbe", ()):
        annotations[docker_annotations.PROBE_UNTIL_READY] = "true"


def keep_together(
    translation: Translation, objects: Sequence[JSONObject], node: LocalNode, *, has_images: bool
) -> None:
    """Pin all of the translation's workloads to ``node`` if one needs its machine, or if it alone ``has_images``.

    One that was left free could take a volume that they share to another node.
    """
    own = _own_workloads(translation, objects)
    needs_machine = any(_needs_machine(obj["spec"]["template"], node) for obj in own)
    if node.name and (has_images or needs_machine):
        for obj in own:
            workloads.pin(obj, node.name)


def follow_claims(
    translation: Translation, objects: Sequence[JSONObject], node: LocalNode, remote: set[str], *, has_images: bool
) -> None:
    """Unpin the translation's workloads that mount one of the ``remote`` claims, which are on other nodes.

    Raises:
        DevError: such a workload also needs ``node``, so its pod would stay pending.

    """
    pinned = [obj for obj in _own_workloads(translation, objects) if "nodeSelector" in obj["spec"]["template"]["spec"]]
    mounted = {obj["metadata"]["name"]: volumes.claims_of(obj["spec"]["template"]) for obj in pinned}
    staying = {claim for claims in mounted.values() if not claims & remote for claim in claims}
    for obj in pinned:
        name = obj["metadata"]["name"]
        template = obj["spec"]["template"]
        if not (followed := mounted[name] & remote):
            continue
        if _needs_machine(template, node):
            tie = "it uses a path, namespace or address of this machine"
        elif has_images and translation.deferred[name].source:
            tie = "only this machine has its image"
        elif shared := mounted[name] & staying:
            tie = f"it shares {min(shared)} with a service of this node"
        else:
            del template["spec"]["nodeSelector"]
            continue
        raise DevError(f"service {name} cannot run: the claim {min(followed)} is on another node, but {tie}")


def _own_workloads(translation: Translation, objects: Sequence[JSONObject]) -> list[JSONObject]:
    """Return the translation's workloads among ``objects``, without those whose place a manifest has taken."""
    own = {workloads.describe(obj) for obj in translation.objects if pod_template(obj)}
    namesakes = (obj for obj in objects if workloads.describe(obj) in own)
    return [obj for obj in namesakes if DEPENDS_ON_ANNOTATION in (obj["metadata"].get("annotations") or {})]


def _needs_machine(template: JSONMapping, node: LocalNode) -> bool:
    pod = template["spec"]
    return (
        any(pod.get(key) for key in ("hostNetwork", "hostPID", "hostIPC"))
        or bool(docker_annotations.annotation(template, DOCKER_SOCKET))
        or any("hostPath" in volume for volume in pod.get("volumes", ()))
        or any(alias["ip"] == node.gateway for alias in pod.get("hostAliases", ()))
    )


def runs_the_images_server(container: JSONMapping, config: JSONMapping) -> bool:
    """Whether the image exposes a port, and the container runs the image's own program, if with other options."""
    if "command" in container or not config.get("ExposedPorts"):
        return False
    arguments = container.get("args") or [""]
    program = posixpath.basename(arguments[0])
    if not program or arguments[0].startswith("-"):  # the image's entrypoint gets only options
        return True
    own_command = config.get("Cmd") or [""]
    return program == posixpath.basename(own_command[0]) and program not in _LAUNCHERS


def _add_image_volumes(
    obj: JSONObject, settings: ImageDependentSettings, config: JSONMapping, *, is_local: bool, read_only: bool
) -> list[JSONObject]:
    """Mount a volume at each ``VOLUME`` of the image of ``settings`` that has none, and return the claims."""
    template = obj["spec"]["template"]
    claims = []
    mounted = {mount["mountPath"] for mount in template["spec"]["containers"][0].get("volumeMounts", ())}
    declared = {posixpath.normpath("/" + path.lstrip("/")) for path in config.get("Volumes") or ()}
    for target in sorted(declared - mounted - {"/"}):
        replicas = obj["spec"].get("replicas", obj["spec"].get("parallelism", 1))
        volume = volumes.anonymous_volume(
            settings.volume_prefix, target, is_built=bool(settings.source), replicas=replicas
        )
        if not is_local and settings.source:
            continue  # an empty volume would hide the files that were built
        volumes.add_mount(template, volume, target, read_only=read_only)
        if is_local:
            fill_from_image(template, volume)
        if "persistentVolumeClaim" in volume:
            claim = volumes.claim(volume["name"])
            if "namespace" in obj["metadata"]:
                claim["metadata"]["namespace"] = obj["metadata"]["namespace"]
            claims.append(claim)
    return claims


def _can_write_project(template: JSONMapping) -> bool:
    mounts = template["spec"]["containers"][0].get("volumeMounts", ())
    return any(mount["name"] == volumes.PROJECT_VOLUME and "readOnly" not in mount for mount in mounts)


def _name_folder_users(templates: Sequence[tuple[JSONObject, JSONMapping]]) -> None:
    """Tell each pod its own user and folders, and those of the pods that share its claims.

    From these a rootless node chooses the same kept user for all of them, whichever starts first.
    ``templates`` has each pod template with the config of its image.
    """
    all_paths = sorted({path for template, _ in templates for path in _folders(template)})
    users = []
    for template, config in templates:
        if (user := _user(template, config)) and (folders := _folders(template)):
            nested = [path for path in all_paths if path not in folders and _is_below(path, folders)]
            users.append((template, folder_users.FolderService(user, folders, nested)))
    for template, _ in templates:
        claims = volumes.claims_of(template)
        if related := [user for other, user in users if other is template or claims & volumes.claims_of(other)]:
            annotations = workloads.section(template, "metadata", "annotations")
            annotations[docker_annotations.FOLDER_USERS] = folder_users.encode(related)


def _is_below(path: str, folders: Iterable[str]) -> bool:
    return any(map(PurePosixPath(path).is_relative_to, folders))


def _folders(template: JSONMapping) -> dict[str, bool]:
    """Return the paths of a pod's shared folders on the machine, each with whether it is writable."""
    names = docker_annotations.listed_names(template, docker_annotations.SHARED_FOLDERS)
    roots = {one["name"]: one["hostPath"]["path"] for one in template["spec"].get("volumes", ()) if "hostPath" in one}
    folders: dict[str, bool] = {}
    for mount in template["spec"]["containers"][0].get("volumeMounts", ()):
        if mount["name"] in names and mount["name"] in roots:
            path = str(PurePosixPath(roots[mount["name"]], mount.get("subPath", "")))
            folders[path] = folders.get(path, False) or "readOnly" not in mount
    return folders


def _user(template: JSONMapping, config: JSONMapping) -> str:
    """Return the ``USER[:GROUP]`` that a pod runs as, or "" for root."""
    context = template["spec"]["containers"][0].get("securityContext") or {}
    numbers = ":".join(str(context[key]) for key in ("runAsUser", "runAsGroup") if key in context)
    user = numbers or docker_annotations.annotation(template, docker_annotations.USER) or config.get("User") or ""
    return "" if user.partition(":")[0] in ("0", "root") else str(user)


def for_review(
    translation: Translation, objects: Sequence[JSONObject], secrets: Sequence[Path], *, is_strict: bool = False
) -> list[JSONObject]:
    """Return ``objects`` without the translation's mounts of the project's own folder, which need no approval.

    They do need it if the folder contains one of the paths in ``secrets``, such as the cluster's data directory.
    With ``is_strict``, so does a pod that can write the folder: it could change what the user runs later.
    """
    real_paths = [path.resolve() for path in secrets]

    def is_exempt(volume: JSONObject) -> bool:
        is_project = volume["name"] == volumes.PROJECT_VOLUME and "hostPath" in volume
        return is_project and not any(path.is_relative_to(volume["hostPath"]["path"]) for path in real_paths)

    reviewed = []
    for obj in objects:
        is_own = any(obj is own for own in translation.objects)
        template = pod_template(obj) if is_own else None
        if not template or (is_strict and _can_write_project(template)):
            reviewed.append(obj)
            continue
        pod_volumes = template["spec"].get("volumes", [])
        kept = [volume for volume in pod_volumes if not is_exempt(volume)]
        if kept == pod_volumes:
            reviewed.append(obj)
        else:
            pod = template["spec"] | {"volumes": kept}
            reviewed.append(obj | {"spec": obj["spec"] | {"template": template | {"spec": pod}}})
    return reviewed
