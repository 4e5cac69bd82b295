"""What can be done with any task, whether a client or the CRI created it."""

import asyncio
import contextlib
import logging
import os
import signal
from collections.abc import Coroutine
from typing import Any

import orjson

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.containers.runtime.containerd.execution.bundles import Bundles
from sextant._systems.containers.runtime.containerd.execution.process import KILLED, PAUSED, RUNNING, STOPPED, Process
from sextant._systems.containers.runtime.containerd.execution.specs import unpack_spec
from sextant._systems.containers.runtime.containerd.protocol import check_identifier
from sextant._systems.containers.runtime.errors import (
    AlreadyExistsError,
    CRIError,
    FailedPreconditionError,
    InternalError,
    NotFoundError,
)
from sextant._systems.containers.runtime.keep_id.namespace import entering
from sextant._systems.containers.runtime.tasks.runc import Runc

_FINISHED = ("container not running", "no such process", "process already finished", "does not exist")

logger = logging.getLogger("sextant.runtime.containerd")


class Task:
    """A container's init process, which somebody else monitors, and the exec processes that clients add."""

    def __init__(self, bundles: Bundles, namespace: str, id_: str, handler: Runc) -> None:
        self.namespace = namespace
        self.id = id_
        self.handler = handler
        self.bundle = bundles.path(namespace, id_)
        self.init = Process(id_, self.bundle)
        self.execs: dict[str, Process] = {}
        self.cgroup = ""
        self._bundles = bundles
        self._context = bundles.daemon.context
        self._io_owner = (0, 0)

    def process(self, exec_id: str) -> Process:
        if exec_id and exec_id not in self.execs:
            raise NotFoundError(f"process does not exist {exec_id}")
        return self.execs[exec_id] if exec_id else self.init

    async def describe(self, exec_id: str = "") -> JSONObject:
        described = self.process(exec_id).describe()
        return {**described, "status": PAUSED} if self.status == PAUSED else described

    @property
    def status(self) -> str:
        return PAUSED if self.init.status == RUNNING and self._is_frozen() else self.init.status

    def _is_frozen(self) -> bool:
        cgroups = self._context.cgroups
        control = "cgroup.freeze" if cgroups.version == 2 else "freezer.state"
        try:
            return cgroups.read(cgroups.path_of(self.init.pid, "freezer"), control).strip() in ("1", "FROZEN")
        except OSError, LookupError:  # it has just ended, or there is no freezer
            return False

    def publish(self, verb: str, **fields: Any) -> None:
        self._bundles.daemon.events.publish(self.namespace, f"/tasks/{verb}", {"containerId": self.id, **fields})

    def refuse(self, action: str, *statuses: str) -> None:
        """Raise if the task has one of ``statuses``."""
        if (status := self.status) in statuses:
            raise FailedPreconditionError(f"cannot {action} a {status.lower()} container")

    async def start(self) -> None:
        self.refuse("start", RUNNING, PAUSED, STOPPED)

    async def kill(self, number: int, *, is_for_all: bool) -> None:
        try:
            await self.handler.command("kill", *(["--all"] if is_for_all else []), self.id, str(number))
        except InternalError as problem:
            if any(text in str(problem).lower() for text in _FINISHED):
                raise NotFoundError("process already finished") from problem
            raise

    async def pids(self) -> list[int]:
        return orjson.loads(await self.handler.command("ps", "--format", "json", self.id)) or []

    # --- exec processes -------------------------------------------------------------------------------------------

    def add_exec(self, request: JSONMapping) -> None:
        exec_id = check_identifier(request["execId"], "invalid exec id")
        if exec_id in self.execs:
            raise AlreadyExistsError(f"id {exec_id}")
        self.refuse("exec in", PAUSED, STOPPED)
        spec = unpack_spec(request, "spec") | {"terminal": request["terminal"]}
        self._bundles.make(self.bundle)
        process = Process(exec_id, self.bundle / f"exec-{exec_id}")
        process.save(request)
        (process.directory / "process.json").write_bytes(orjson.dumps(spec))
        self.execs[exec_id] = process
        self.publish("exec-added", execId=exec_id)

    async def start_exec(self, process: Process) -> None:
        try:
            async with process.starting:
                await self._run_exec(process)
        except CRIError, OSError:
            if not process.pid:
                await process.stop_monitor()
            raise

    async def _run_exec(self, process: Process) -> None:
        self.refuse("exec in", PAUSED, STOPPED)
        if process.pid or process.ended.is_set():
            raise FailedPreconditionError(f"process {process.id} was started before")
        console = process.console(await process.start_monitor(self._bundles.launcher))
        spec = process.directory / "process.json"
        argv = self.handler.exec_argv(self.id, spec, process.pid_file, process.log, console)
        argv = [*entering(self.bundle, self.init.pid), *argv]
        await process.run("exec", argv, self.namespace, self._io_owner)
        process.status = RUNNING
        self.publish("exec-started", execId=process.id, pid=process.pid)
        self.in_background(self._follow(process))

    async def delete_exec(self, process: Process) -> None:
        if process.status == RUNNING or process is self.init:
            raise FailedPreconditionError("cannot delete a running process")
        await process.remove()
        self.execs.pop(process.id, None)

    # --- exit and recovery ----------------------------------------------------------------------------------------

    def in_background(self, work: Coroutine[Any, Any, None]) -> None:
        """Run ``work``, whose failure is only logged: one task must not take down the runtime."""

        async def logged() -> None:
            try:
                await work
            except CRIError, OSError:
                logger.exception("task=%s/%s", self.namespace, self.id)

        self._context.host.spawn(logged(), name=f"task {self.id}")

    async def _follow(self, process: Process) -> None:
        recorded = await process.monitored_exit()
        exit_ = recorded or {"exitCode": KILLED, "finishedAt": int(self._context.clock.now() * 1e9)}
        async with process.starting:
            try:
                await self._on_exit(process, is_lost=recorded is None)
            finally:
                process.set_exited(exit_["exitCode"], exit_["finishedAt"])
                self.publish("exit", **process.describe())

    async def _on_exit(self, process: Process, *, is_lost: bool) -> None:
        """Kill a process whose monitor is lost: nothing would take its output or report its exit."""
        if is_lost and self.init.status != STOPPED and process.pid in await self.pids():
            with contextlib.suppress(ProcessLookupError):
                os.kill(process.pid, signal.SIGKILL)

    async def recover(self) -> None:
        """Adopt the exec processes of the daemon's last run. Those that had not started are dropped."""
        for directory in self.bundle.glob("exec-*"):
            process = Process(directory.name.removeprefix("exec-"), directory)
            await process.load()
            if process.pid:
                self.execs[process.id] = process
                process.status = RUNNING
                await self._adopt(process)
            else:
                await process.remove()

    async def _adopt(self, process: Process) -> None:
        self.in_background(self._follow(process))
        if process.recorded_exit():
            await process.ended.wait()

    async def remove(self) -> None:
        """End the monitors, and delete the task's files."""
        await asyncio.gather(*(process.stop_monitor() for process in (self.init, *self.execs.values())))
        self._bundles.remove(self.bundle)
