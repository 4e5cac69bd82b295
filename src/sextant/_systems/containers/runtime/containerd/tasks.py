"""The Tasks service: running containers and their processes."""

# ruff: noqa: N802 - the methods bear the names of the RPCs

import signal
from functools import partial

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.runtime.containerd.containers import Containers
from sextant._systems.containers.runtime.containerd.daemon import Daemon
from sextant._systems.containers.runtime.containerd.execution.handlers import runtime_info
from sextant._systems.containers.runtime.containerd.execution.manager import TaskManager
from sextant._systems.containers.runtime.containerd.execution.metrics import metrics_of
from sextant._systems.containers.runtime.containerd.execution.process import CREATED, PAUSED, RUNNING, STOPPED, Process
from sextant._systems.containers.runtime.containerd.execution.specs import unpack_spec
from sextant._systems.containers.runtime.containerd.execution.task import Task
from sextant._systems.containers.runtime.containerd.filters import matcher
from sextant._systems.containers.runtime.containerd.protocol import Call, pack
from sextant._systems.containers.runtime.errors import InvalidArgumentError, UnimplementedError
from sextant._systems.containers.runtime.system.completion import complete


class Tasks:
    """Translates calls for the task manager. Creating, starting and deleting go on when the client has gone."""

    def __init__(self, daemon: Daemon, manager: TaskManager, containers: Containers) -> None:
        self._daemon = daemon
        self._host = daemon.context.host
        self._manager = manager
        self._containers = containers
        daemon.plugin_info["io.containerd.runtime.v2", "task"] = partial(runtime_info, daemon)

    def _task(self, request: JSONObject, call: Call) -> Task:
        return self._manager.get(call.namespace, request["containerId"])

    def _process(self, request: JSONObject, call: Call) -> Process:
        return self._task(request, call).process(request["execId"])

    async def Create(self, request: JSONObject, call: Call) -> JSONObject:
        container = self._containers.stored(call.namespace, request["containerId"])
        for field in ("checkpoint", "runtimePath", "taskApiAddress", "sandbox"):
            if request.get(field) or container.get(field):
                raise UnimplementedError(f"creating a task with a {field}")
        task = await complete(self._host, self._manager.create(call.namespace, container, request), "create task")
        return {"containerId": task.id, "pid": task.init.pid}

    async def Start(self, request: JSONObject, call: Call) -> JSONObject:
        task, process = self._task(request, call), self._process(request, call)
        await complete(self._host, task.start() if process is task.init else task.start_exec(process), "start process")
        return process.describe()

    async def Delete(self, request: JSONObject, call: Call) -> JSONObject:
        task = self._task(request, call)
        task.refuse("delete", RUNNING, PAUSED)
        await complete(self._host, self._manager.delete(task), "delete task")
        return task.init.describe()

    async def DeleteProcess(self, request: JSONObject, call: Call) -> JSONObject:
        process = self._process(request, call)
        await complete(self._host, self._task(request, call).delete_exec(process), "delete process")
        return process.describe()

    async def Get(self, request: JSONObject, call: Call) -> JSONObject:
        return {"process": await self._task(request, call).describe(request["execId"])}

    async def List(self, _: JSONObject, call: Call) -> JSONObject:
        """List the namespace's tasks. As in containerd, the filter has no effect."""
        return {"tasks": [await task.describe() for task in self._manager.all(call.namespace)]}

    async def Wait(self, request: JSONObject, call: Call) -> JSONObject:
        process = self._process(request, call)
        await process.ended.wait()
        return process.describe()

    async def Kill(self, request: JSONObject, call: Call) -> JSONObject:
        if (number := request["signal"]) >= signal.NSIG:
            raise InvalidArgumentError(f"unknown signal {number}")
        if request["execId"]:
            await self._process(request, call).signal(number)
        else:
            await complete(self._host, self._task(request, call).kill(number, is_for_all=request["all"]), "kill task")
        return {}

    async def Exec(self, request: JSONObject, call: Call) -> JSONObject:
        self._task(request, call).add_exec(request)
        return {}

    async def ResizePty(self, request: JSONObject, call: Call) -> JSONObject:
        await self._process(request, call).resize(request["height"], request["width"])
        return {}

    async def CloseIO(self, request: JSONObject, call: Call) -> JSONObject:
        process = self._process(request, call)
        if request["stdin"]:
            await process.close_stdin()
        return {}

    async def Pause(self, request: JSONObject, call: Call) -> JSONObject:
        task = self._task(request, call)
        task.refuse("pause", CREATED, PAUSED, STOPPED)
        await task.handler.command("pause", task.id)
        task.publish("paused")
        return {}

    async def Resume(self, request: JSONObject, call: Call) -> JSONObject:
        task = self._task(request, call)
        task.refuse("resume", CREATED, RUNNING, STOPPED)
        await task.handler.command("resume", task.id)
        task.publish("resumed")
        return {}

    async def Update(self, request: JSONObject, call: Call) -> JSONObject:
        task = self._task(request, call)
        task.refuse("update", STOPPED)
        await task.handler.update(task.id, unpack_spec(request, "resources"))
        return {}

    async def ListPids(self, request: JSONObject, call: Call) -> JSONObject:
        task = self._task(request, call)
        details = {
            one.pid: pack("containerd.runc.v1.ProcessDetails", {"execId": one.id}) for one in task.execs.values()
        }
        return {"processes": [{"pid": pid, "info": details.get(pid)} for pid in await task.pids()]}

    async def Metrics(self, request: JSONObject, call: Call) -> JSONObject:
        is_wanted, cgroups = matcher(request["filters"]), self._daemon.context.cgroups
        metrics = [
            {"id": task.id, "timestamp": self._daemon.now(), "data": metrics_of(cgroups, task.cgroup)}
            for task in self._manager.all(call.namespace)
            if is_wanted({"id": task.id, "namespace": task.namespace})
            if cgroups.version and task.cgroup and cgroups.exists(task.cgroup)
        ]
        return {"metrics": metrics}
