"""Updates the bind mounts of a running sandboxed system from the supervisor, without a restart.

A bind mount pins one inode, but editors replace files and configurations gain new paths. A mounted path stays until the
system restarts or the path is deleted, since the system may still use its previous configuration.
"""

import asyncio
import logging
import os
from collections.abc import Callable
from pathlib import Path

from sextant._cluster.confinement.objects import model_paths, module_paths
from sextant._cluster.confinement.profile import profile_of
from sextant._cluster.confinement.sandbox import Grant, is_confined, update_namespace
from sextant._cluster.layout import Layout
from sextant._cluster.systems import System
from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.errors import SextantError
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.kubernetes.node.volumes.claims import persistent_directory

INTERVAL_SECONDS = 1.0
RESCAN_SECONDS = 30.0
"""The interval of a full update, for what file statuses do not show, such as a link deep below a ``**`` pattern."""
_LOOKUP_SECONDS = 10.0

logger = logging.getLogger("sextant.supervisor")


class Follower:
    """Keeps the bind mounts in one system's sandbox up to date with the host."""

    def __init__(self, system: System, layout: Layout, clock: Clock) -> None:
        self._system = system
        self._layout = layout
        self._clock = clock
        self._pid = 0
        self._shown: dict[Grant, tuple[int, int]] = {}
        self._client: RestClient | None = None
        self._problem = ""
        self._inputs: tuple[Path, ...] = ()
        self._mounted: tuple[Path, ...] = ()
        self._seen: object = None
        self._is_current = False

    async def run(self, current_pid: Callable[[], int]) -> None:
        """Periodically update the sandbox mounts of the process ``current_pid()``, which is 0 while none is running."""
        try:
            async for attempt in every(INTERVAL_SECONDS, "sandbox mounts", self._clock, logger):
                with attempt:
                    if current_pid():
                        await self._attempt(current_pid)
        finally:
            await self._disconnect()

    def update(self, pid: int, named_by_objects: list[Path]) -> None:
        """Bind-mount new or replaced host paths into the sandbox of ``pid``, and unmount deleted ones.

        ``named_by_objects`` lists extra host paths that API objects refer to, such as models.

        Raises:
            ConfigError: an output path cannot be created; all other mounts have been updated.

        """
        self._is_current = False
        if not is_confined(pid):
            return
        if pid != self._pid:
            self._pid, self._shown = pid, {}
        profile = profile_of(self._system, self._layout, named_by_objects, is_update=True)
        grants = {grant.path: grant for grant in (*self._shown, *profile.grants)}
        current = {grant: inode for grant in grants.values() if (inode := _inode(grant.host_path))}
        deleted = [grant.path for grant in self._shown if grants[grant.path] not in current]
        if current != self._shown and update_namespace(pid, current, deleted):
            self._shown = current
        self._inputs = tuple(sorted(profile.inputs))
        self._mounted = tuple(sorted(grant.host_path for grant in grants.values()))
        self._is_current = current == self._shown
        if profile.problems:
            raise ConfigError("; ".join(profile.problems))

    def _update_if_changed(self, pid: int, named_by_objects: list[Path]) -> None:
        """Run ``update`` only if a file's status has changed, since computing a profile parses the configuration."""
        period = self._clock.monotonic() // RESCAN_SECONDS
        seen = (pid, named_by_objects, period, [*map(_version, self._inputs)], [*map(_inode, self._mounted)])
        if seen != self._seen:
            self._seen = None
            self.update(pid, named_by_objects)
            self._seen = seen if self._is_current else None

    async def _attempt(self, current_pid: Callable[[], int]) -> None:
        problem, paths = "", []
        try:
            async with timeout(self._clock, _LOOKUP_SECONDS):
                paths = await self._named_by_objects()
        except (SextantError, TransportError, OSError) as error:
            problem = str(error)
            await self._disconnect()  # the certificate may have been renewed
        try:
            await asyncio.to_thread(self._update_if_changed, current_pid(), paths)
        except (SextantError, OSError) as error:
            problem = str(error)
        if problem and problem != self._problem:
            logger.warning("%s may not see the files that it is told to use: %s", self._system.name, problem)
        self._problem = problem

    async def _named_by_objects(self) -> list[Path]:
        declared = self._system.confinement
        if declared is None or not declared.named_by_objects:
            return []
        if self._client is None:
            self._client = connect(load_file(self._layout.kubeconfig).client_config(), user_agent="sextant-supervisor")
        if declared.named_by_objects == "modules":
            return await module_paths(self._client)
        return await model_paths(self._client, persistent_directory(self._layout.node))

    async def _disconnect(self) -> None:
        if self._client is not None:
            await self._client.close()
            self._client = None


def _inode(path: Path) -> tuple[int, int] | None:
    return (status.st_dev, status.st_ino) if (status := _status(path)) else None


def _version(path: Path) -> tuple[int, int, int] | None:
    return (status.st_ino, status.st_ctime_ns, status.st_size) if (status := _status(path)) else None


def _status(path: Path) -> os.stat_result | None:
    try:
        return path.stat()
    except OSError, ValueError:  # any name that cannot be looked up
        return None
