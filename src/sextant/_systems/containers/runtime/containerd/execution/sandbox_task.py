"""A pod sandbox's task.

A sandbox here needs no process: its namespaces are pinned to files. But cAdvisor finds a pod's network through a cgroup
named after the sandbox, and reads the counters in /proc of its task. So the cgroup is made once containerd's API is in
use, and an idle process is put into it, and into the pod's network namespace, when a client asks for the task.
"""

import os
import signal

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.programs import find_program
from sextant._systems.containers.runtime.containerd.execution.bundles import Bundles
from sextant._systems.containers.runtime.containerd.execution.task import Task
from sextant._systems.containers.runtime.containerd.protocol import CRI_NAMESPACE
from sextant._systems.containers.runtime.errors import FailedPreconditionError, InternalError
from sextant._systems.containers.runtime.plugins.builtin import Pods
from sextant._systems.containers.runtime.pods.state import READY, Sandbox

# $0 is the pid file, and the arguments are the cgroup's process lists.
_PAUSE = 'for list; do echo $$ > "$list"; done; sleep infinity & echo $! > "$0"'


class SandboxTask(Task):
    """The task of a ready sandbox. Until it has a process, and on a host without cgroups, its pid is the monitor's."""

    def __init__(self, bundles: Bundles, services: Pods, sandbox: Sandbox) -> None:
        super().__init__(bundles, CRI_NAMESPACE, sandbox.id, services.containers.default_handler)
        self.init.pid = sandbox.monitor_pid
        self._sandbox = sandbox
        self._sandboxes = services.sandboxes
        self.cgroup = services.containers.sandbox_cgroup(sandbox)
        if self._context.cgroups.version:
            self._context.cgroups.create(self.cgroup)

    async def describe(self, exec_id: str = "") -> JSONObject:
        await self.pids()
        return await super().describe(exec_id)

    async def pids(self) -> list[int]:
        async with self._sandboxes.locks.hold(self.id):
            if self._sandbox.state == READY and self._context.cgroups.exists(self.cgroup):
                running = self._context.cgroups.pids(self.cgroup)
                self.init.pid = running[0] if running else await self._start_pause()
        return [self.init.pid]

    async def _start_pause(self) -> int:
        pid_file = str(self._bundles.daemon.metadata.state.directory(self._sandbox) / "pause.pid")
        argv = ["/bin/sh", "-ec", _PAUSE, pid_file, *map(os.fspath, self._context.cgroups.process_lists(self.cgroup))]
        if network := self._sandbox.namespaces.get("net"):
            argv = [find_program("nsenter") or "nsenter", f"--net={network}", *argv]
        reply = await self._sandboxes.link(self._sandbox).request("exec", id="pause", argv=argv, pidFile=pid_file)
        if "error" in reply:
            raise InternalError(f"the pause process of sandbox {self.id} did not start: {argv[0]}: {reply['error']}")
        return int(reply["pid"])

    def refuse(self, action: str, *_statuses: str) -> None:
        raise FailedPreconditionError(f"cannot {action} a pod's sandbox")

    async def kill(self, number: int, *, is_for_all: bool) -> None:
        del is_for_all
        if number in (signal.SIGINT, signal.SIGTERM, signal.SIGKILL):  # those that end a pause container
            await self._sandboxes.stop(self._sandbox)
