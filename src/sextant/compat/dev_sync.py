"""The earlier file sync, for Python alone: sends changed files to the reloader over a pod's ``attach`` subresource."""

import base64
import re
import uuid
from collections.abc import Collection
from importlib import resources
from pathlib import Path, PurePosixPath

import orjson

from sextant._project.builds.building import Artifact
from sextant._project.manifests.workloads import SYNC_ANNOTATION, literal, section
from sextant.api._workloads.templates import pod_template
from sextant.client.resources import PODS
from sextant.client.rest import RestClient
from sextant.compat import reloader
from sextant.foundation.clock import timeout
from sextant.foundation.jsonio import JSONObject
from sextant.wire.http.messages import UpgradeRefusedError

MAX_BYTES = 8 << 20
"""The size limit of a file sync. Larger changes trigger a rebuild."""
_STDIN = b"\x00"
_PIECE_BYTES = 32 << 10
_REPLY_SECONDS = 30.0
_RELOADER_VOLUME = "sextant-reloader"
_RELOADER_FOLDER = "/.sextant"


def reloader_config_map(name: str, namespace: str) -> JSONObject:
    source = (resources.files("sextant.compat") / "reloader.py").read_text()
    metadata = {"name": name, "namespace": namespace}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"reloader.py": source}}


def can_reload(container: JSONObject) -> bool:
    """Whether the reloader can run the container's command: it needs the standard input and a writable file system."""
    is_read_only = (container.get("securityContext") or {}).get("readOnlyRootFilesystem")
    return not (container.get("stdin") or container.get("tty") or is_read_only)


def add_reloader(
    obj: JSONObject, container: JSONObject, process: JSONObject, python: str, config_map: str, sync_token: str
) -> None:
    """Wrap a container of the workload ``obj`` in ``reloader.py``, which restarts its command after a file sync.

    The script is mounted from ``config_map`` and run by the image's interpreter ``python``. ``process`` is the image's
    OCI config. ``sync_token`` identifies the build in a pod annotation.
    """

    def words(field: str) -> list[str]:
        return [literal(word) for word in process.get(field) or ()]

    arguments = container.get("args") or ([] if container.get("command") else words("Cmd"))
    container["args"] = [*(container.get("command") or words("Entrypoint")), *arguments]
    container |= {"command": [python, "-I", f"{_RELOADER_FOLDER}/reloader.py"], "stdin": True}
    mount = {"name": _RELOADER_VOLUME, "mountPath": _RELOADER_FOLDER, "readOnly": True}
    container["volumeMounts"] = [*(container.get("volumeMounts") or ()), mount]
    template, volume = pod_template(obj) or {}, {"name": _RELOADER_VOLUME, "configMap": {"name": config_map}}
    if volume not in (volumes := template["spec"].get("volumes") or []):
        template["spec"]["volumes"] = [*volumes, volume]
    section(template, "metadata", "annotations")[f"{SYNC_ANNOTATION}{container.get('name')}"] = sync_token


def plan_sync(artifact: Artifact, changed: Collection[Path]) -> JSONObject | None:
    """Build the ``files`` payload that syncs the ``changed`` files into containers running ``artifact``.

    Return None if any change requires an image rebuild.
    """
    files: JSONObject = {}
    room, context = MAX_BYTES, artifact.source.directory.resolve()
    for file in sorted(changed):
        if not file.is_relative_to(artifact.source.directory):  # a Dockerfile outside its build context
            return None
        destinations = artifact.destinations(str(file.relative_to(artifact.source.directory)))
        if destinations is None or file.is_symlink() or file.is_dir() or not str(file).isprintable():
            return None
        if not file.resolve().is_relative_to(context):  # a folder above it has become a link
            return None
        for destination in destinations:
            try:
                status = file.stat()
                if (room := room - status.st_size) < 0:
                    return None
                data = base64.b64encode(file.read_bytes()).decode()
                files[destination] = {"data": data, "mode": 0o755 if status.st_mode & 0o100 else 0o644}
            except FileNotFoundError:
                files[destination] = {"data": None, "mode": 0}
    return files


def outside_volumes(files: JSONObject, pod: JSONObject, container: str) -> JSONObject:
    """Leave out the files that a volume of the container hides: a sync would overwrite or delete the volume's data."""
    spec = next(spec for spec in pod["spec"]["containers"] if spec["name"] == container)
    mounts = [PurePosixPath("/", mount["mountPath"]) for mount in spec.get("volumeMounts") or ()]
    return {path: file for path, file in files.items() if not any(map(PurePosixPath(path).is_relative_to, mounts))}


async def send_files(client: RestClient, pod: JSONObject, container: str, files: JSONObject) -> tuple[str, str]:
    """Send changed files to the reloader process that runs the application in a container.

    ``files`` maps container paths to their base64 data and mode. Return the reply's status (``restarted``,
    ``unchanged``, ``invalid`` or ``failed``) and its detail message.
    """
    request_id = uuid.uuid4().hex[:8]
    # The first line end terminates what a broken connection may have left of an earlier request.
    request = b"\n" + orjson.dumps({"id": request_id, "files": outside_volumes(files, pod, container)}) + b"\n"
    reply = re.compile(f"{reloader.REPLY_PREFIX}{request_id} (.*)\n".encode())
    path = PODS.path(pod["metadata"]["namespace"], pod["metadata"]["name"], "attach")
    query = [("container", container), ("stdin", "true"), ("stderr", "true")]
    try:
        socket = await client.websocket(path, query, subprotocols=["v5.channel.k8s.io", "v4.channel.k8s.io"])
    except UpgradeRefusedError as error:  # the container has just ended, or the user may not attach
        return reloader.FAILED, str(error)
    try:
        async with timeout(client.clock, _REPLY_SECONDS):
            for start in range(0, len(request), _PIECE_BYTES):
                await socket.send(_STDIN + request[start : start + _PIECE_BYTES])
            output = b""
            while isinstance(message := await socket.receive(), bytes):
                output = output[-(1 << 16) :] + message[1:]
                if match := reply.search(output):
                    verdict, detail = orjson.loads(match[1])
                    return verdict, detail
    except TimeoutError:
        return reloader.FAILED, f"no answer within {_REPLY_SECONDS:g} s"
    finally:
        await socket.close()
    return reloader.FAILED, "the container has ended"
