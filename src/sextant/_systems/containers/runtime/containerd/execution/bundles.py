"""The directory of the tasks' OCI bundles, which exists only while there are tasks."""

import os
from pathlib import Path

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.trees import remove_path
from sextant._systems.containers.runtime.containerd.daemon import Daemon
from sextant._systems.containers.runtime.errors import FailedPreconditionError
from sextant._systems.containers.runtime.system.mounts import unmount
from sextant._systems.containers.runtime.tasks.monitor_link import MonitorLauncher


class Bundles:
    """Makes and removes bundles, and forks their monitors."""

    def __init__(self, daemon: Daemon) -> None:
        self.daemon = daemon
        self._directory = daemon.context.config.task_root
        self.launcher = MonitorLauncher(self._directory)
        daemon.context.cleanup.push_async_callback(self.launcher.close)

    def path(self, namespace: str, id_: str) -> Path:
        return self._directory / f"{namespace}+{id_}"

    def existing(self) -> list[list[str]]:
        """List the namespace and id of each bundle."""
        return [path.name.split("+", 1) for path in presence.entries(self._directory, "*+*")]

    def make(self, bundle: Path) -> None:
        nearest = next(parent for parent in bundle.parents if os.access(parent, os.F_OK))
        if not os.access(nearest, os.W_OK):
            raise FailedPreconditionError(f"tasks need a runtime that runs as root: this one cannot write to {nearest}")
        for parent in (self._directory.parent, self._directory):
            if not parent.exists():
                parent.mkdir(parents=True, exist_ok=True)
                parent.chmod(0o711)  # the root of a user namespace must get through to its own bundle
        bundle.mkdir(mode=0o700, exist_ok=True)

    def remove(self, bundle: Path) -> None:
        if not bundle.exists():
            return
        unmount(bundle / "rootfs")
        remove_path(bundle)
        if not any(self._directory.iterdir()):
            self._directory.rmdir()
