"""Reaches the files of a container that does not run, through an idle twin with its writable layer and volumes."""

import contextlib
import posixpath
from collections.abc import AsyncIterator
from pathlib import PurePosixPath

from sextant._shared.cri.annotations import KEPT_LAYER
from sextant._shared.foundation.concurrency.waiting import Patience
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.projects import CREATION_SECONDS
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.kinds import docker_annotations as docker
from sextant._shared.kube.kinds.projects import State, replica_of
from sextant._shared.kube.kinds.workloads.rollout import find_problem
from sextant._tools.compose.cluster.session import Container, Session
from sextant._tools.compose.errors import RefusalError

_INHERITED = (docker.KEEP_FILES, docker.FILL_VOLUMES, docker.SHARED_FOLDERS, docker.USER, docker.FILE_OWNERS)
_FIELDS = ("name", "image", "imagePullPolicy", "securityContext", "resources", "volumeMounts")
_LASTING = ("persistentVolumeClaim", "hostPath")
_LIFETIME_SECONDS = 3600
"""Ends a twin whose command was killed."""


@contextlib.asynccontextmanager
async def opened(session: Session, container: Container, path: str, *, writes: bool) -> AsyncIterator[Container]:
    """Yield a running container that has the files of ``container`` at ``path``."""
    if container.replica.state is State.RUNNING:
        yield container
        return
    await _require_files(session, container, posixpath.normpath(posixpath.join("/", path)), writes=writes)
    pod = await session.client.create(PODS, _twin(container))
    try:
        patience = Patience(session.client.clock, CREATION_SECONDS)
        while (replica := replica_of(pod, container.name)).state is not State.RUNNING:
            problem = find_problem(pod, [pod])
            failure = RefusalError(f"cp needs to run sh on the files of {container.name}: {problem.text}")
            if problem.is_fatal or replica.state is not State.CREATED:
                raise failure
            await patience.sleep_or_raise(failure)
            pod = await session.client.get(PODS, meta.name(pod), meta.namespace(pod))
        yield container._replace(replica=replica)
    finally:
        await session.delete_pod(pod)


async def _require_files(session: Session, container: Container, path: str, *, writes: bool) -> None:
    mount, volume = _volume_at(container.replica.pod, path)
    if not container.id:
        if writes and volume.keys().isdisjoint(_LASTING):
            raise RefusalError(f"{container.name} has never run, so only its volumes can keep files: start it first")
        return
    status = (await session.runtime.call("ContainerStatus", {"containerId": container.id}))["status"]
    if KEPT_LAYER not in (status.get("annotations") or ()):
        raise RefusalError(f"{container.name} is not running, and has not kept its files")
    if "emptyDir" in volume:
        raise RefusalError(f"the volume at {mount} can be reached only while {container.name} runs")


def _volume_at(pod: JSONObject, path: str) -> tuple[str, JSONObject]:
    """Return the innermost mount point at or above ``path``, and its volume. Both are empty if there is none."""
    volumes = {volume["name"]: volume for volume in pod["spec"].get("volumes") or ()}
    mounted = {one["mountPath"]: volumes[one["name"]] for one in pod["spec"]["containers"][0].get("volumeMounts") or ()}
    mount = max(filter(PurePosixPath(path).is_relative_to, mounted), key=len, default="")
    return mount, mounted.get(mount, {})


def _twin(container: Container) -> JSONObject:
    pod = container.replica.pod
    annotations = {key: value for key, value in meta.annotations(pod).items() if key in _INHERITED}
    metadata: JSONObject = {"generateName": "cp-", "namespace": meta.namespace(pod), "annotations": annotations}
    if container.id:
        annotations[docker.FILES_OF] = docker.files_owner(pod)
        owner = {"apiVersion": "v1", "kind": "Pod", "name": meta.name(pod), "uid": meta.uid(pod)}
        metadata["ownerReferences"] = [owner]
    idle = {key: value for key, value in pod["spec"]["containers"][0].items() if key in _FIELDS}
    idle |= {"command": ["sh", "-c", "trap exit TERM; read line"], "stdin": True}
    if not container.id:  # what a link leads out of a volume would end with the twin
        idle["securityContext"] = (idle.get("securityContext") or {}) | {"readOnlyRootFilesystem": True}
    spec = pod["spec"] | {"containers": [idle], "initContainers": [], "ephemeralContainers": []}
    spec |= {"restartPolicy": "Never", "activeDeadlineSeconds": _LIFETIME_SECONDS}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
