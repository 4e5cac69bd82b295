"""Presents the CRI's sandboxes and containers as containers, tasks and events of the namespace ``k8s.io``."""

import logging

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.runtime.containerd.execution.bundles import Bundles
from sextant._systems.containers.runtime.containerd.execution.handlers import RUNC
from sextant._systems.containers.runtime.containerd.execution.process import KILLED, RUNNING, timestamp_ns
from sextant._systems.containers.runtime.containerd.execution.sandbox_task import SandboxTask
from sextant._systems.containers.runtime.containerd.execution.specs import pack_spec
from sextant._systems.containers.runtime.containerd.execution.task import Task
from sextant._systems.containers.runtime.containerd.protocol import CRI_NAMESPACE
from sextant._systems.containers.runtime.errors import CRIError
from sextant._systems.containers.runtime.plugins.builtin import Pods
from sextant._systems.containers.runtime.pods import state as cri
from sextant._systems.containers.runtime.pods.state import Container, Sandbox

logger = logging.getLogger("sextant.runtime.containerd")


class PodView:
    """Describes pods on demand, and keeps an entry in ``tasks`` for each sandbox and container while it runs."""

    def __init__(self, bundles: Bundles, services: Pods, tasks: dict[tuple[str, str], Task]) -> None:
        self.ending: set[Task] = set()
        """The tasks that have exited, and whose exec processes are still being cleaned up."""
        self._bundles = bundles
        self._daemon = bundles.daemon
        self._state = bundles.daemon.metadata.state
        self._services = services
        self._tasks = tasks
        for item in self._items():
            if item.state in (cri.READY, cri.RUNNING):
                self._on_event({"containerEventType": "CONTAINER_STARTED_EVENT"}, item)
        self._daemon.context.cleanup.callback(self._state.events.subscribe(self._on_event))

    def _items(self) -> list[Sandbox | Container]:
        return [*self._state.sandboxes.values(), *self._state.containers.values()]

    def find(self, namespace: str, id_: str) -> JSONObject | None:
        item = self._state.sandboxes.get(id_) or self._state.containers.get(id_)
        return self._describe(item) if item and namespace == CRI_NAMESPACE else None

    def all(self, namespace: str) -> list[JSONObject]:
        return list(filter(None, (self.find(namespace, item.id) for item in self._items())))

    def _describe(self, item: Sandbox | Container) -> JSONObject | None:
        """Return the ``Container`` message; None for one that is half created or half removed."""
        sandbox = item if isinstance(item, Sandbox) else self._state.sandboxes.get(item.sandbox_id)
        fields = self._sandbox_fields(item) if isinstance(item, Sandbox) else self._container_fields(item)
        if sandbox is None or fields is None:
            return None
        kind = "sandbox" if item is sandbox else "container"
        return {
            "id": item.id,
            "labels": {**(item.config.get("labels") or {}), "io.cri-containerd.kind": kind},
            "runtime": {"name": RUNC if sandbox.runtime in ("runc", "crun") else sandbox.runtime},
            "createdAt": timestamp_ns(item.created_at),
            "updatedAt": timestamp_ns(item.created_at),
            **fields,
        }

    def _sandbox_fields(self, sandbox: Sandbox) -> JSONObject:
        namespaces = [{"type": name.replace("net", "network"), "path": pin} for name, pin in sandbox.namespaces.items()]
        spec = {
            "ociVersion": "1.0.2",
            "process": {"args": ["sleep", "infinity"], "cwd": "/"},
            "hostname": self._services.sandboxes.hostname(sandbox),
            "linux": {"cgroupsPath": self._services.containers.sandbox_cgroup(sandbox), "namespaces": namespaces},
        }
        # No image is run, but the usual queries of cAdvisor's series select those with image!="".
        return {"image": "pause", "spec": pack_spec("Spec", orjson.dumps(spec))}

    def _container_fields(self, container: Container) -> JSONObject | None:
        try:
            spec = (self._state.directory(container) / "config.json").read_bytes()
        except FileNotFoundError:
            return None
        image = self._daemon.metadata.images.find(container.image_id)
        names = [*image.tags, *image.digests] if image else []
        return {
            "image": names[0] if names else container.image_id,
            "spec": pack_spec("Spec", spec),
            "snapshotter": self._daemon.snapshotter_name,
            "snapshotKey": container.snapshot_key,
            "sandbox": container.sandbox_id,
        }

    def _on_event(self, event: JSONObject, item: Sandbox | Container) -> None:
        try:
            match event["containerEventType"]:
                case "CONTAINER_CREATED_EVENT" if described := self._describe(item):
                    self._daemon.events.publish(CRI_NAMESPACE, "/containers/create", described)
                case "CONTAINER_STARTED_EVENT":
                    self._add_task(item)
                case "CONTAINER_STOPPED_EVENT" if task := self._tasks.pop((CRI_NAMESPACE, item.id), None):
                    self._end_task(task, item, event["createdAt"])
                case "CONTAINER_DELETED_EVENT":
                    self._daemon.events.publish(CRI_NAMESPACE, "/containers/delete", {"id": item.id})
        except (CRIError, OSError) as error:  # the CRI's call must not fail for it
            logger.warning("container=%s is not shown in containerd's API: %s", item.id, error)

    def _add_task(self, item: Sandbox | Container) -> None:
        if isinstance(item, Sandbox):
            task: Task = SandboxTask(self._bundles, self._services, item)
        else:
            task = Task(self._bundles, CRI_NAMESPACE, item.id, self._services.containers.handler(item))
            task.init.pid = item.pid
            task.cgroup = item.cgroups_path
        task.init.status = RUNNING
        self._tasks[CRI_NAMESPACE, item.id] = task
        task.publish("create", bundle=str(self._state.directory(item)), pid=task.init.pid)
        task.publish("start", pid=task.init.pid)

    def _end_task(self, task: Task, item: Sandbox | Container, now_ns: int) -> None:
        if isinstance(item, Sandbox):
            task.init.set_exited(KILLED, now_ns)
        else:
            task.init.set_exited(item.exit_code, item.finished_at)
            if item.reason == "OOMKilled":
                task.publish("oom")
        task.publish("exit", **task.init.describe())
        task.publish("delete", **task.init.describe() | {"id": ""})
        if task.bundle.exists():
            self.ending.add(task)
            task.in_background(self._remove(task))

    async def _remove(self, task: Task) -> None:
        await task.remove()
        self.ending.discard(task)
