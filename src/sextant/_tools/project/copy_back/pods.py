"""Runs the supervisor's commands on the files of a container, whether that runs or not."""

import contextlib
import re
from collections.abc import AsyncIterator, Sequence
from http import HTTPStatus

from sextant._shared.foundation.concurrency.waiting import Patience
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.remotecommand import STDOUT, V5, communicate, input_of
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.client.rest import DeleteOptions, RestClient
from sextant._shared.kube.kinds.docker_annotations import FILES_OF, KEEP_FILES, USER, files_owner
from sextant._shared.kube.kinds.projects import State, replica_of
from sextant._shared.wire.http.messages import UpgradeRefusedError
from sextant._tools.project.copy_back.copier import MAX_FILE_BYTES
from sextant._tools.project.errors import DevError

_BUSYBOX = "/.sextant/busybox"
_SUPERVISOR = (_BUSYBOX, "sh", "/.sextant/supervisor.sh")
_COMPLAINT_BYTES = 500
_MAX_BYTES = MAX_FILE_BYTES + (1 << 20)
_START_SECONDS = 120
_READER_SECONDS = 900
_PROBE_SECONDS = 60
_FIRST_ABNORMAL_CODE = 128
"""The exit code of a container that could not start. Higher ones stand for signals."""
_NO_PROGRAM = re.compile(r"executable file .*not found")
_IDLE = (_BUSYBOX, "sh", "-c", f"trap exit TERM; {_BUSYBOX} sleep {_READER_SECONDS} & wait")


async def execute(client: RestClient, pod: JSONObject, container: str, arguments: Sequence[str], data: bytes) -> bytes:
    """Run the supervisor in a running container with ``data`` as its input, and return its output."""
    return await run_command(client, pod, container, [*_SUPERVISOR, *arguments], data)


async def run_command(
    client: RestClient, pod: JSONObject, container: str, command: Sequence[str], data: bytes
) -> bytes:
    query = [("container", container), *(("command", word) for word in command)]
    query += [(stream, "true") for stream in ("stdin", "stdout", "stderr")]
    path = PODS.path(meta.namespace(pod), meta.name(pod), "exec")
    try:
        socket = await client.websocket(path, query, subprotocols=[V5])
    except UpgradeRefusedError as error:
        raise DevError(f"the container cannot be reached: {error}") from error
    output = bytearray()
    complaint = bytearray()

    def collect(channel: int, content: bytes) -> None:
        if channel == STDOUT:
            output.extend(content)
        else:
            complaint.extend(content[: _COMPLAINT_BYTES - len(complaint)])
        if len(output) > _MAX_BYTES:
            raise DevError(f"the container's answer has over {_MAX_BYTES >> 20} MiB")

    status = await communicate(socket, collect, input_of(data))
    if status is None:
        raise DevError("the container has ended")
    if status.get("status") != "Success":
        raise DevError(complaint.decode(errors="replace").strip() or str(status.get("message")))
    return bytes(output)


def reader_of(
    client: RestClient,
    pod: JSONObject,
    container: JSONObject,
    command: Sequence[str] = _IDLE,
    *,
    has_ended: bool = False,
) -> contextlib.AbstractAsyncContextManager[JSONObject]:
    """Run an idle pod whose container has the name, user and kept files of one of ``pod``, and no volumes."""
    wanted = _reader(pod, container, command)
    wanted["metadata"]["annotations"] |= {KEEP_FILES: container["name"], FILES_OF: files_owner(pod)}
    if has_ended:  # it would be collected with its owner
        del wanted["metadata"]["ownerReferences"]
    return _running(client, wanted)


def image_reader_of(
    client: RestClient, pod: JSONObject, container: JSONObject, command: Sequence[str] = _IDLE
) -> contextlib.AbstractAsyncContextManager[JSONObject]:
    """Run an idle pod like that of ``reader_of``, but with the files as they are in the container's image."""
    return _running(client, _reader(pod, container, command))


async def succeeds_in_image(client: RestClient, pod: JSONObject, container: JSONObject, command: Sequence[str]) -> bool:
    """Run a command in a second container of an image. Return False also if the image lacks the program.

    Raises:
        DevError: the command was killed, or could not start for another reason.

    """
    async with _created(client, _reader(pod, container, command)) as probe:
        name = meta.name(probe)
        namespace = meta.namespace(probe)
        patience = Patience(client.clock, _PROBE_SECONDS)
        while not (end := _termination_of(await client.get(PODS, name, namespace))):
            await patience.sleep_or_raise(DevError(f"the pod {name}, which examines its image, has not run"))
    code: int = end.get("exitCode", 0)
    if code >= _FIRST_ABNORMAL_CODE and not _NO_PROGRAM.search(end.get("message", "")):
        raise DevError(f"its image cannot be examined: {end.get('message') or end.get('reason')}")
    return code == 0


def _termination_of(pod: JSONObject) -> JSONObject:
    statuses = (pod.get("status") or {}).get("containerStatuses") or [{}]
    return (statuses[0].get("state") or {}).get("terminated") or {}


@contextlib.asynccontextmanager
async def _running(client: RestClient, wanted: JSONObject) -> AsyncIterator[JSONObject]:
    async with _created(client, wanted) as reader:
        name = meta.name(reader)
        namespace = meta.namespace(reader)
        patience = Patience(client.clock, _START_SECONDS)
        while replica_of(await client.get(PODS, name, namespace), name).state is State.CREATED:
            await patience.sleep_or_raise(DevError(f"the pod {name}, which reads them, has not started"))
        yield reader


@contextlib.asynccontextmanager
async def _created(client: RestClient, wanted: JSONObject) -> AsyncIterator[JSONObject]:
    pod = await client.create(PODS, wanted)
    try:
        yield pod
    finally:
        with suppress_status(HTTPStatus.NOT_FOUND):
            await client.delete(PODS, meta.name(pod), meta.namespace(pod), options=DeleteOptions(grace_seconds=0))


def _reader(pod: JSONObject, container: JSONObject, command: Sequence[str] = _IDLE) -> JSONObject:
    metadata = {
        "generateName": f"files-of-{container['name']}-",
        "namespace": meta.namespace(pod),
        "annotations": _only(meta.annotations(pod), USER),
        "ownerReferences": [{"apiVersion": "v1", "kind": "Pod", "name": meta.name(pod), "uid": meta.uid(pod)}],
    }
    idle = _only(container, "name", "image", "imagePullPolicy", "securityContext", "resources")
    if limits := (idle.get("resources") or {}).get("limits"):  # the files may already exceed the storage limit
        others = {name: limit for name, limit in limits.items() if name != "ephemeral-storage"}
        idle["resources"] = idle["resources"] | {"limits": others}
    idle["command"] = list(command)
    spec = _only(pod["spec"], "nodeName", "securityContext", "tolerations", "runtimeClassName", "imagePullSecrets")
    spec |= {"containers": [idle], "restartPolicy": "Never", "automountServiceAccountToken": False}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def _only(document: JSONMapping, *keys: str) -> JSONObject:
    return {key: document[key] for key in keys if key in document}
