"""The restart monitor, which keeps a container's task in the state that its ``containerd.io/restart.*`` labels ask."""

import logging
from collections.abc import Awaitable, Callable, Mapping

from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.runtime.containerd.containers import Containers
from sextant._systems.containers.runtime.containerd.daemon import Daemon
from sextant._systems.containers.runtime.containerd.execution.manager import TaskManager
from sextant._systems.containers.runtime.containerd.execution.process import STOPPED
from sextant._systems.containers.runtime.containerd.execution.specs import unpack_spec
from sextant._systems.containers.runtime.containerd.protocol import Call

_STATUS = "containerd.io/restart.status"
_POLICY = "containerd.io/restart.policy"
_COUNT = "containerd.io/restart.count"
_LOG_URI = "containerd.io/restart.loguri"
_EXPLICITLY_STOPPED = "containerd.io/restart.explicitly-stopped"
_INTERVAL_SECONDS = 10.0

logger = logging.getLogger("sextant.runtime.containerd")


class RestartMonitor:
    """Restarts and stops tasks. ``mounts`` is the Snapshots service's method."""

    def __init__(
        self,
        daemon: Daemon,
        manager: TaskManager,
        containers: Containers,
        mounts: Callable[[JSONObject, Call], Awaitable[JSONObject]],
    ) -> None:
        self._clock = daemon.context.clock
        self._table = daemon.records.table("container")
        self._manager = manager
        self._containers = containers
        self._mounts = mounts

    async def run(self) -> None:
        # What tells "always" from "unless-stopped": a stop holds only until the daemon starts again.
        revived = {
            (namespace, id_)
            for namespace, id_, container in self._table.everything()
            if _is_stopped(container["labels"]) and container["labels"].get(_POLICY, "always") == "always"
        }
        async for attempt in every(_INTERVAL_SECONDS, "restart policies", self._clock, logger):
            if self._manager.is_released:
                return
            with attempt:
                for namespace, id_, _ in self._table.everything():
                    try:
                        await self._reconcile(namespace, id_, is_revived=(namespace, id_) in revived)
                    except Exception:  # the other containers still get their turn
                        logger.exception("container=%s/%s its restart policy was not applied", namespace, id_)
                revived.clear()

    async def _reconcile(self, namespace: str, id_: str, *, is_revived: bool) -> None:
        container = self._table.find(namespace, id_)
        if container is None or _STATUS not in container["labels"] or self._manager.is_released:
            return
        labels = container["labels"] | ({_EXPLICITLY_STOPPED: "false"} if is_revived else {})
        task = self._manager.tasks.get((namespace, id_))
        if task and task.status != STOPPED:
            if labels[_STATUS] == "stopped":
                await self._manager.delete(task)
        elif labels[_STATUS] == "running" and wants_restart(labels, task.init.describe()["exitStatus"] if task else 0):
            labels[_COUNT] = str(int(labels.get(_COUNT, 0)) + 1)
            self._containers.replace(namespace, {**container, "labels": labels})
            if task:
                await self._manager.delete(task)
            await self._start(namespace, container)

    async def _start(self, namespace: str, container: JSONObject) -> None:
        snapshot = {"snapshotter": container["snapshotter"], "key": container["snapshotKey"]}
        rootfs = (await self._mounts(snapshot, Call(namespace)))["mounts"] if snapshot["key"] else []
        log = container["labels"].get(_LOG_URI, "")
        terminal = bool(unpack_spec(container, "spec")["process"].get("terminal"))
        request = {"rootfs": rootfs, "stdin": "", "stdout": log, "stderr": log, "terminal": terminal}
        task = await self._manager.create(namespace, self._table.get(namespace, container["id"]), request)
        await task.start()


def wants_restart(labels: Mapping[str, str], exit_status: int) -> bool:
    """Whether a container's restart policy asks for a new task. Raises ``ValueError`` if it is no policy."""
    policy, _, retries = labels.get(_POLICY, "always").partition(":")
    if _is_stopped(labels):
        return False
    if policy == "on-failure":
        limit = int(retries or 0)
        return bool(exit_status) and (not limit or int(labels.get(_COUNT, 0)) < limit)
    if retries or policy not in ("no", "always", "unless-stopped"):
        raise ValueError(f"restart policy {labels[_POLICY]!r} not supported")
    return policy != "no"


def _is_stopped(labels: Mapping[str, str]) -> bool:
    return labels.get(_EXPLICITLY_STOPPED, "").lower() in ("1", "t", "true")
