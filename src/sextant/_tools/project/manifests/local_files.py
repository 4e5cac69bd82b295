"""Files such as ``.env``, which stay out of an image and reach its containers as a Secret instead."""

import base64
import posixpath
from collections.abc import Iterable, Mapping
from pathlib import PurePosixPath

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests import workloads
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.sources.credentials import files_to_mount
from sextant._tools.project.sources.languages.detection import find_local_files
from sextant._tools.project.sources.languages.template import APP, APP_LINK
from sextant._tools.project.sources.project import BuildKind, Source
from sextant._tools.project.sources.watching import Snapshot, snapshot_of_files, take_snapshot

_MAX_SECRET_BYTES = 1 << 20


def local_file_names(source: Source) -> list[str]:
    """Return the files that a source's containers get at run time. A project's own Dockerfile gets none."""
    if source.kind is BuildKind.PYTHON:
        return files_to_mount(source.directory, take_snapshot(source.directory, DockerIgnore.load(source.directory)))
    return find_local_files(source.directory) if source.kind is BuildKind.GENERATED else []


def snapshot_local_files(sources: Iterable[Source]) -> Snapshot:
    return snapshot_of_files([source.directory / name for source in sources for name in local_file_names(source)])


def read_local_files(source: Source, boundary: Boundary) -> dict[str, bytes]:
    """Return the contents of a source's local files, by their names in its folder.

    Raises:
        DevError: one is unreadable or a link out of ``boundary``, or they are too large for a Secret.

    """
    files = {}
    room = _MAX_SECRET_BYTES
    for name in local_file_names(source):
        path = boundary.check(source.directory / name, "the file")
        try:
            files[name] = boundary.read(path, room + 1)
        except OSError as error:
            raise DevError(f"{path} cannot be read: {error.strerror}") from error
        if (room := room - len(files[name])) < 0:
            raise DevError(
                f"{path} does not fit into the 1 MiB of a Secret: move it, or put it into the image with "
                f"'!{name}' in .dockerignore"
            )
    return files


def mount_local_files(
    source: str, files: Mapping[str, bytes], objects: list[JSONObject], kind: BuildKind = BuildKind.GENERATED
) -> None:
    """Mount ``files`` into the containers that run the image of ``source``, and add their Secret to ``objects``.

    A path that a container's own volume covers is left to that volume.
    """
    keys = {name: f"file-{index}" for index, name in enumerate(files)}
    data = {keys[name]: base64.b64encode(content).decode() for name, content in files.items()}
    folder = APP_LINK if kind is BuildKind.PYTHON else APP
    secret_name = f"{source}-local-files"
    paths = {name: PurePosixPath(folder, name) for name in files}
    for obj, container in workloads.users_of(source, objects):
        own = container.get("volumeMounts") or []
        covered = [posixpath.join("/", str(mount.get("mountPath"))) for mount in own]
        mounts = [
            {"name": secret_name, "mountPath": str(path), "subPath": keys[name], "readOnly": True}
            for name, path in paths.items()
            if not any(form.is_relative_to(one) for form in (path, PurePosixPath(APP_LINK, name)) for one in covered)
        ]
        if not mounts:
            continue
        container["volumeMounts"] = [*own, *mounts]
        pod = workloads.section(pod_template(obj) or {}, "spec")
        volume = {"name": secret_name, "secret": {"secretName": secret_name}}
        pod["volumes"] = [*(other for other in pod.get("volumes") or () if other != volume), volume]
        namespace = obj["metadata"].get("namespace")
        metadata = {"name": secret_name} | ({"namespace": namespace} if namespace else {})
        if (secret := {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data}) not in objects:
            objects.insert(0, secret)


def restrict_local_files(source: str, workload: JSONObject, user: str) -> None:
    """Let only the group of the image's ``user`` read the mounted files. A Secret's files always belong to root.

    This is for generated workloads: ``fsGroup`` would also change the volumes that a manifest names.
    """
    pod = workload["spec"]["template"]["spec"]
    group = user.rpartition(":")[2]
    for volume in pod.get("volumes") or ():
        if volume["name"] == f"{source}-local-files" and group.isdecimal():
            volume["secret"]["defaultMode"] = 0o440
            workloads.section(pod, "securityContext")["fsGroup"] = int(group)
