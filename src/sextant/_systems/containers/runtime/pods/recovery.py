"""Recovery after a restart: adopting running sandboxes and cleaning up partially created ones."""

import asyncio
import contextlib
import logging
import os
import signal
from collections.abc import Iterator
from pathlib import Path

from sextant._shared.cri.annotations import NEEDS_HOOKS
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.trees import remove_tree
from sextant._systems.containers.runtime.errors import CRIError
from sextant._systems.containers.runtime.image.snapshots import CLIENT_OWNER, KEPT_PREFIX, PINNED_OWNER, Snapshotter
from sextant._systems.containers.runtime.image.volumes import owner_of
from sextant._systems.containers.runtime.net.network import PodNetwork
from sextant._systems.containers.runtime.pods.containers import ContainerService
from sextant._systems.containers.runtime.pods.sandboxes import SandboxService, unmount_sandbox
from sextant._systems.containers.runtime.pods.state import CREATED, READY, State
from sextant._systems.containers.runtime.system.boot import has_rebooted, record_boot
from sextant._systems.containers.runtime.tasks.monitor_link import running_monitors

logger = logging.getLogger("sextant.runtime")


async def discard_earlier_boot(root: Path, state: State, containers: ContainerService) -> None:
    """After a reboot, drop the OCI runtimes' state, which containerd keeps in /run: its PIDs are stale."""
    if has_rebooted(root):
        logger.info("the machine has restarted: the state of its former containers' processes is discarded")
        for handler in containers.handlers.values():
            for name in await handler.list_ids():
                with _best_effort(f"the state of container {name}"):
                    handler.discard(name)
        state.discard_debris()
    record_boot(root)


@contextlib.contextmanager
def _best_effort(what: str) -> Iterator[None]:
    """Log a failed clean-up: one leftover must not keep the runtime, and so every pod, from starting."""
    try:
        yield
    except (CRIError, OSError) as error:
        logger.warning("%s was not removed: %s", what, error)


async def recover(
    state: State, sandboxes: SandboxService, containers: ContainerService, network: PodNetwork, snapshotter: Snapshotter
) -> None:
    """Reconcile the stored records with the actual state of the host."""
    for sandbox in list(state.sandboxes.values()):
        if sandbox.state == READY and NEEDS_HOOKS not in (sandbox.config.get("annotations") or {}):
            network.restore(sandbox.id, sandbox.address, sandbox.config.get("portMappings") or [])
        await containers.adopt(sandbox)
    await network.start()
    for container in list(state.containers.values()):
        is_half_made = container.state == CREATED and not container.cgroups_path
        if (
            is_half_made
            or container.sandbox_id not in state.sandboxes
            or not presence.exists(state.directory(container))
        ):
            with _best_effort(f"container {container.id}"):
                await containers.remove(container)
    for handler in containers.handlers.values():
        for name in await handler.list_ids():
            if name not in state.containers:
                with _best_effort(f"the state of container {name}"):
                    await handler.delete(name)
    owners = {CLIENT_OWNER, PINNED_OWNER, *state.containers}
    owners |= {container.snapshot_key for container in state.containers.values()}
    if state.has_lost_records:
        owners |= {snapshot.key for snapshot in snapshotter.all() if snapshot.key.startswith(KEPT_PREFIX)}
    for snapshot in snapshotter.all():
        if snapshot.kind == "active" and owner_of(snapshot.key) not in owners:
            with _best_effort(f"snapshot {snapshot.key}"):
                await asyncio.to_thread(snapshotter.remove, snapshot.key)
    for directory in state.container_directory.iterdir():
        if directory.name not in state.containers:
            with _best_effort(str(directory)):
                remove_tree(directory)
    await _clear_sandboxes(state, sandboxes, network)


async def _clear_sandboxes(state: State, sandboxes: SandboxService, network: PodNetwork) -> None:
    ready = {sandbox.id for sandbox in state.sandboxes.values() if sandbox.monitor_pid}
    for pid, directory in running_monitors(state.sandbox_directory):
        if directory.name not in ready:
            logger.warning("pod monitor pid=%d directory=%s belongs to no sandbox: killed", pid, directory)
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
    for sandbox in [s for s in state.sandboxes.values() if not s.monitor_pid and s.state != READY and not s.namespaces]:
        # its making was cut short: nobody has learnt of it
        if not state.containers_of(sandbox.id):
            with _best_effort(f"sandbox {sandbox.id}"):
                await sandboxes.discard(sandbox)
    for directory in state.sandbox_directory.iterdir():
        if directory.name not in state.sandboxes:
            with _best_effort(str(directory)):
                unmount_sandbox(directory)
                remove_tree(directory)
    for owner in network.pods() - state.sandboxes.keys():
        try:
            await network.detach(owner)
        except CRIError as error:
            logger.warning("sandbox=%s its network is given back at the next start: %s", owner, error)
