"""Removes what a ``buildkitd`` that has ended may have left: running steps, mounts, and images that it never finished.

The tmpfs in which a step gets a build secret is one of those mounts. BuildKit itself drops its temporary leases,
network namespaces and unfinished cache records at its next start.
"""

import asyncio
from contextlib import aclosing

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.trees import remove_path, remove_tree
from sextant._systems.containers.docker.buildkit import private_folders
from sextant._systems.containers.docker.buildkit.runtime import Runtime
from sextant._systems.containers.docker.buildkit.settings import Paths
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.runtime.system.mounts import mount_points, unmount_tree


async def remove_leftovers(daemon: Daemon) -> None:
    """Clean up while no ``buildkitd`` runs. After a failure, the next call completes the work."""
    paths = Paths(daemon)
    if not presence.exists(paths.run):
        return
    try:
        async with aclosing(Runtime(daemon)) as runtime:
            await runtime.delete_steps(paths.root)
            await runtime.delete_staged_images()
    finally:
        await asyncio.to_thread(_unmount_all, paths)
    await asyncio.to_thread(remove_path, paths.temporary)
    private_folders.uncover()
    for socket in (paths.daemon_socket, paths.trace_socket):
        socket.unlink(missing_ok=True)
    await asyncio.to_thread(remove_tree, paths.run)


def _unmount_all(paths: Paths) -> None:
    for point in sorted(mount_points(), reverse=True):
        if point.is_relative_to(paths.top) or point.is_relative_to(paths.temporary):
            unmount_tree(point)
