"""Adds volumes to a pod template, and makes the claims that keep their data. No I/O."""

import posixpath
from collections.abc import Mapping

from sextant._shared.foundation.formats.jsonio import JSONObject

# ruff: noqa: PLC0414 - the names that the engine needs too are exported from here
from sextant._shared.kube.kinds.claim_names import anonymous_claim_name
from sextant._shared.kube.kinds.claim_names import digest as digest
from sextant._shared.kube.kinds.claim_names import object_name as object_name
from sextant._tools.project.containers.model import translate_service

PROJECT_VOLUME = "project-folder"
"""The hostPath volume of a project's folder. Bind mounts are its subPaths, which the node resolves safely."""
_CLAIM_SIZE = "1Gi"  # the local cluster does not enforce it
_DEPENDENCY_FOLDERS = ("node_modules", ".venv", "venv")


def add_mount(template: JSONObject, volume: JSONObject, target: str, *, sub_path: str = "", read_only: bool) -> None:
    """Mount ``volume`` in the pod's first container, in place of whatever was at ``target``."""
    volumes = template["spec"].setdefault("volumes", [])
    container = template["spec"]["containers"][0]
    if volume not in volumes:
        volumes.append(volume)
    mount: JSONObject = {"name": volume["name"], "mountPath": target}
    if sub_path:
        mount["subPath"] = sub_path
    if read_only:
        mount["readOnly"] = True
    others = (other for other in container.get("volumeMounts", ()) if other["mountPath"] != target)
    container["volumeMounts"] = [*others, mount]


def claim(name: str) -> JSONObject:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": _CLAIM_SIZE}}}
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec}


def claimed_volume(name: str) -> JSONObject:
    return {"name": name, "persistentVolumeClaim": {"claimName": name}}


def claims_of(pod: JSONObject) -> set[str]:
    """Return the claims that a pod or a pod template mounts."""
    sources = (volume.get("persistentVolumeClaim") for volume in pod["spec"].get("volumes") or ())
    return {source["claimName"] for source in sources if source}


def anonymous_volume(prefix: str, target: str, *, is_built: bool, replicas: int) -> JSONObject:
    """Return the volume for a path that has no named one. It is a claim, whose name begins with ``prefix``.

    It lasts only as long as its pod where each replica needs its own, and where it holds a built image's dependencies,
    which would otherwise stay those of the first build.
    """
    if replicas > 1 or (is_built and holds_dependencies(target)):
        return {"name": _unclaimed_name(target), "emptyDir": {}}
    return claimed_volume(anonymous_claim_name(prefix, target))


def unclaimed_anonymous_paths(pod: JSONObject) -> list[str]:
    """Return the paths of a pod's anonymous volumes that last only as long as the pod."""
    mounts = pod["spec"]["containers"][0].get("volumeMounts") or ()
    return [mount["mountPath"] for mount in mounts if mount["name"] == _unclaimed_name(mount["mountPath"])]


def _unclaimed_name(target: str) -> str:
    return f"anonymous-{digest(target)}"


def file_object_name(kind: str, full_name: str) -> str:
    """Return the name of the Secret or ConfigMap for one of a project's ``secrets`` or ``configs``, the ``kind``."""
    return object_name(f"{full_name}-{kind[:-1]}")


def mounted_anonymously(workload: JSONObject) -> set[str]:
    """Return the volumes that are named after their mount paths. A name such as ``db_202401`` only looks like one."""
    mounts = workload["spec"]["template"]["spec"]["containers"][0].get("volumeMounts") or ()
    return {mount["name"] for mount in mounts if mount["name"].endswith(f"-{digest(mount['mountPath'])}")}


def volumes_from(key: str, services: Mapping[str, JSONObject]) -> dict[str, bool]:
    """Return the services whose volumes ``key`` gets, directly or through others, each with whether they are read-only.

    Where two have a volume at one path, the earlier counts.
    """
    found: dict[str, bool] = {}
    pending = [key]
    while pending:
        current = pending.pop(0)
        for text in reversed(translate_service(services[current]).get("HostConfig.VolumesFrom", ())):
            other, _, mode = text.partition(":")
            if other in services and other not in found:
                found[other] = mode == "ro" or found.get(current, False)
                pending.append(other)
    return found


def holds_dependencies(target: str) -> bool:
    return posixpath.basename(target) in _DEPENDENCY_FOLDERS


def keep_one_writer(workload: JSONObject) -> None:
    """Have a Deployment's old pods end before new ones start, if they can write what outlasts them."""
    pod = workload["spec"]["template"]["spec"]
    lasting = {
        volume["name"] for volume in pod.get("volumes", ()) if volume.keys() & {"persistentVolumeClaim", "hostPath"}
    }
    mounts = pod["containers"][0].get("volumeMounts", ())
    writes_lasting = any(mount["name"] in lasting and "readOnly" not in mount for mount in mounts)
    if workload["kind"] == "Deployment" and writes_lasting:
        workload["spec"]["strategy"] = {"type": "Recreate"}
