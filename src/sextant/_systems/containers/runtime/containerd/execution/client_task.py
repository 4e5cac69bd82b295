"""A task that a client created, with its own bundle, root file system and init monitor."""

import asyncio
import contextlib
import os
import signal

import orjson

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.containers.runtime.containerd.execution.bundles import Bundles
from sextant._systems.containers.runtime.containerd.execution.handlers import find_handler
from sextant._systems.containers.runtime.containerd.execution.process import RUNNING, Process
from sextant._systems.containers.runtime.containerd.execution.specs import (
    deny_raw_sockets_on_host,
    has_own_pid_namespace,
    root_group,
)
from sextant._systems.containers.runtime.containerd.execution.task import Task
from sextant._systems.containers.runtime.containerd.mounting import mount_all
from sextant._systems.containers.runtime.containerd.protocol import STEP_RUNTIME
from sextant._systems.containers.runtime.errors import NotFoundError
from sextant._systems.containers.runtime.monitor.process import write_whole

_CREATE_FLAGS = {"noPivotRoot": "--no-pivot", "noNewKeyring": "--no-new-keyring"}


class ClientTask(Task):
    """A task of the Tasks service. ``record`` is the content of its ``task.json``."""

    def __init__(self, bundles: Bundles, namespace: str, id_: str, record: JSONObject) -> None:
        self._record = record
        self._options = options = record["options"]
        handler = find_handler(bundles.daemon, record["runtime"], options, namespace, bundles.path(namespace, id_))
        super().__init__(bundles, namespace, id_, handler)
        self.cgroup = record.get("cgroup", "")
        self._is_build_step = record["runtime"] == STEP_RUNTIME
        self._io_owner = (options.get("ioUid", 0), options.get("ioGid", 0))

    async def create(self, spec: JSONObject, request: JSONMapping) -> None:
        """Create the init process, which then waits for ``start``. After a failure, ``remove`` cleans up."""
        if self._is_build_step:
            deny_raw_sockets_on_host(spec)
        await self._make_bundle(spec, request)
        monitor = await self.init.start_monitor(self._bundles.launcher)
        cgroups = self._context.cgroups
        if "shimCgroup" in self._options:
            for members in cgroups.process_lists(self._options["shimCgroup"]):
                members.write_text(str(monitor))
        *command, id_ = self.handler.create_argv(self.id, self.bundle, self.init.console(monitor))
        flags = [flag for option, flag in _CREATE_FLAGS.items() if option in self._options]
        await self.init.run("create", [*command, *flags, id_], self.namespace, self._io_owner)
        self.publish("create", bundle=str(self.bundle), rootfs=request["rootfs"], io=self.init.stdio, pid=self.init.pid)
        self.in_background(self._follow(self.init))
        with contextlib.suppress(FileNotFoundError, LookupError):  # it has been killed, or has no memory cgroup
            self.cgroup = cgroups.path_of(self.init.pid)
        self._save(cgroup=self.cgroup)

    async def _make_bundle(self, spec: JSONObject, request: JSONMapping) -> None:
        self._bundles.make(self.bundle)
        if group := root_group(spec):
            os.chown(self.bundle, -1, group)
            self.bundle.chmod(0o710)
        self._save(sharesPids=not has_own_pid_namespace(spec))
        self.init.save(request)
        (self.bundle / "rootfs").mkdir()
        await asyncio.to_thread(mount_all, request["rootfs"], self.bundle / "rootfs")
        if root := spec.get("root"):
            root["path"] = str(self.bundle / root.get("path", "rootfs"))
        (self.bundle / "config.json").write_bytes(orjson.dumps(self.handler.adapt(spec)))

    def _save(self, **fields: object) -> None:
        self._record |= fields
        write_whole(str(self.bundle / "task.json"), orjson.dumps(self._record))

    async def start(self) -> None:
        async with self.init.starting:
            await super().start()
            await self.handler.start(self.id, self.bundle)
            self.init.status = RUNNING
            self.publish("start", pid=self.init.pid)

    async def kill(self, number: int, *, is_for_all: bool) -> None:
        ends_all = number == signal.SIGKILL and self._record["sharesPids"] and not self.init.ended.is_set()
        await super().kill(number, is_for_all=is_for_all or ends_all)

    async def _on_exit(self, process: Process, *, is_lost: bool) -> None:
        if process is not self.init:
            await super()._on_exit(process, is_lost=is_lost)
            return
        if is_lost or self._record["sharesPids"]:
            with contextlib.suppress(NotFoundError):
                await self.kill(signal.SIGKILL, is_for_all=True)
        with contextlib.suppress(FileNotFoundError):
            if self.cgroup and self._context.cgroups.oom_kills(self.cgroup):
                self.publish("oom")

    async def recover(self) -> None:
        await self.init.load()
        await super().recover()
        if self.init.pid:
            with contextlib.suppress(NotFoundError):  # its deletion was cut short
                if (await self.handler.state(self.id))["status"] != "created":
                    self.init.status = RUNNING
            await self._adopt(self.init)

    async def remove(self) -> None:
        await self.handler.delete(self.id)
        await super().remove()
