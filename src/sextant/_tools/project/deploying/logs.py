"""Following the logs of all containers of a project, through restarts and rollouts."""

import asyncio
from collections.abc import Callable, Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.pod_logs import copy_log
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.wire.http.messages import TransportError
from sextant._tools.project.manifests.workloads import PROJECT_LABEL

_EARLIER_LINES = 20
_LINE_BYTES = 64 << 10


def running_containers(pod: JSONObject) -> Iterator[JSONObject]:
    """Yield the status of each container that runs, unless the pod is being deleted."""
    if "deletionTimestamp" not in pod["metadata"]:
        statuses = (pod.get("status") or {}).get("containerStatuses") or ()
        yield from (status for status in statuses if "running" in (status.get("state") or {}))


async def list_pods(client: RestClient, project: str, namespaces: set[str]) -> list[JSONObject]:
    selection = Selection(labels=f"{PROJECT_LABEL}={project}")
    return [pod for name in sorted(namespaces) for pod in (await client.list(PODS, name, selection=selection))["items"]]


class LogFollower:
    """Streams containers' logs, prefixing each line with the pod's name. Its tasks run in the task group ``group``."""

    def __init__(self, client: RestClient, group: asyncio.TaskGroup, output: Callable[[str], None]) -> None:
        self._client = client
        self._group = group
        self._output = output
        self._followed: set[str] = set()

    def follow(self, pods: list[JSONObject]) -> None:
        """Start streaming the logs of those running containers of ``pods`` that are not followed yet."""
        for pod in pods:
            for status in running_containers(pod):
                if status["containerID"] not in self._followed:
                    self._followed.add(status["containerID"])
                    self._group.create_task(self._copy(pod, status))

    async def _copy(self, pod: JSONObject, status: JSONObject) -> None:
        name = pod["metadata"]["name"]
        container = status["name"]
        prefix = f"[{name}]" if len(pod["spec"]["containers"]) == 1 else f"[{name} {container}]"
        query = [("container", container), ("follow", "true"), ("tailLines", str(_EARLIER_LINES))]

        def write(lines: list[bytes]) -> None:
            for line in lines:
                self._output(f"{prefix} {line.decode(errors='replace')}")

        try:
            if rest := await copy_log(self._client, pod["metadata"]["namespace"], name, query, write, _LINE_BYTES):
                write([rest])
        except StatusError, TransportError, TimeoutError:
            self._followed.discard(status["containerID"])  # if it still runs, the next call follows it again
