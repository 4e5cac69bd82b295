"""Gives a pod's containers the socket that its annotation ``DOCKER_SOCKET`` asks for. ``docker`` serves it.

A bind mount of a socket stops working with the process that listens. So the socket's folder is mounted, and the wanted
path is a link into that folder. Only where another mount would hide the link is the socket itself mounted.
"""

import asyncio
import contextlib
import os
import posixpath
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from sextant._shared.cri.annotations import DOCKER_SOCKET
from sextant._systems.containers.runtime.errors import FailedPreconditionError, InvalidArgumentError
from sextant._systems.containers.runtime.pods.state import READY, Sandbox, State
from sextant._systems.containers.runtime.unpack.inroot import open_directory

_MOUNT_POINT = "/.sextant-docker"


class DockerSockets:
    """The pods' sockets. Each is in its sandbox's directory, and is removed with it."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._serve: Callable[[Sandbox, Path], Awaitable[None]] | None = None

    async def serve_with(self, serve: Callable[[Sandbox, Path], Awaitable[None]]) -> None:
        """Have ``serve`` listen for the running pods and all later ones. It may be called again for the same pod."""
        self._serve = serve
        for sandbox in list(self._state.sandboxes.values()):
            if sandbox.state == READY and _targets(sandbox):
                await serve(sandbox, self._prepare_socket(sandbox))

    async def add(self, sandbox: Sandbox, spec: dict[str, Any], rootfs: Path) -> None:
        """Add its pod's socket, if there is one, to a new container."""
        if not (targets := _targets(sandbox)):
            return
        socket = self._prepare_socket(sandbox)
        if self._serve is not None:
            await self._serve(sandbox, socket)
        await asyncio.to_thread(attach_socket, spec, rootfs, socket, _MOUNT_POINT, targets, self._serve is not None)

    def _prepare_socket(self, sandbox: Sandbox) -> Path:
        """Return the socket's path, in a folder that the pod's users can enter and the machine's users cannot reach."""
        folder = self._state.directory(sandbox) / "docker" / "mounted"
        folder.parent.mkdir(mode=0o700, exist_ok=True)
        folder.mkdir(mode=0o755, exist_ok=True)
        return folder / "docker.sock"


def attach_socket(
    spec: dict[str, Any], rootfs: Path, socket: Path, mount_point: str, targets: list[str], is_served: bool = True
) -> None:
    """Mount the folder of ``socket``, which has nothing else, and make each of the ``targets`` lead to the socket."""
    spec["mounts"].append(_read_only_bind(socket.parent, mount_point))
    mounted = [mount["destination"] for mount in spec["mounts"]]
    for target in targets:
        try:
            is_linked = link(rootfs, target, f"{mount_point}/{socket.name}", mounted)
        except OSError as error:
            raise InvalidArgumentError(f"Docker's socket cannot be at {target!r}: {error.strerror}") from error
        if is_linked:
            continue
        if not is_served:
            raise FailedPreconditionError(f"this node does not serve Docker's API for {target!r} yet")
        spec["mounts"].append(_read_only_bind(socket, target))


def _targets(sandbox: Sandbox) -> list[str]:
    paths = (sandbox.config.get("annotations") or {}).get(DOCKER_SOCKET, "").split(",")
    return [posixpath.normpath("/" + path.lstrip("/")) for path in map(str.strip, paths) if path]


def _read_only_bind(source: Path, destination: str) -> dict[str, Any]:
    return {"type": "bind", "source": str(source), "destination": destination, "options": ["rbind", "rprivate", "ro"]}


def link(rootfs: Path, path: str, text: str, mounted: list[str]) -> bool:
    """Make ``path`` a symbolic link in ``rootfs``. Return False instead if it is below one of the ``mounted`` paths."""
    folder, name = posixpath.split(path)
    with contextlib.ExitStack() as stack:
        root = os.open(rootfs, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        stack.callback(os.close, root)
        parent = open_directory(root, folder, lambda at, missing, _: os.mkdir(missing, 0o755, dir_fd=at))
        stack.callback(os.close, parent)
        real_folder = _real_directory(root, folder)
        for mount_point in mounted:
            with contextlib.suppress(FileNotFoundError, NotADirectoryError):  # then it is not above the folder
                if real_folder.is_relative_to(_real_directory(root, mount_point)):
                    return False
        with contextlib.suppress(FileNotFoundError):
            os.unlink(name, dir_fd=parent)
        os.symlink(text, name, dir_fd=parent)
    return True


def _real_directory(root: int, path: str) -> Path:
    descriptor = open_directory(root, path)
    try:
        return Path(f"/proc/self/fd/{descriptor}").readlink()
    finally:
        os.close(descriptor)
