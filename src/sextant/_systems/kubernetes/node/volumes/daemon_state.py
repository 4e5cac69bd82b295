"""The host directories in which DaemonSets keep a node's state, on a node that shares its machine with another.

The pods of a DaemonSet each expect their own checkpoints, locks and sockets. Promise: they get no such directory in
/var/lib or /run that a pod of another node has too.
"""

import posixpath
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONMapping

_STATE_PARENTS = {"/var/lib": "var/lib", "/run": "run", "/var/run": "run"}


class DaemonState:
    """The node's own ``/var/lib/NAME`` and ``/run/NAME``, in ``root``. Each exists once a DaemonSet may write there."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def locate(self, path: Path, volume: JSONMapping, pod: JSONMapping) -> Path:
        """Return the path on this machine of the pod's hostPath ``volume``, which would otherwise be ``path``."""
        normal = Path(posixpath.normpath("/" + str(path).lstrip("/")))
        for parent, own_parent in _STATE_PARENTS.items():
            if Path(parent) not in normal.parents:
                continue
            relative = normal.relative_to(parent)
            if self._root.is_relative_to(Path(parent, relative.parts[0])):
                break  # the cluster's data directory
            own = self._root / own_parent / relative
            if _holds_daemon_state(volume, pod) and (normal.is_dir() or not normal.exists()):
                own.mkdir(parents=True, exist_ok=True, mode=0o755)
            if (self._root / own_parent / relative.parts[0]).is_dir():
                return own
        return path


def _holds_daemon_state(volume: JSONMapping, pod: JSONMapping) -> bool:
    """Whether a DaemonSet's pod may write to the volume, and does not require that the host has it."""
    containers = (*pod["spec"].get("initContainers", ()), *pod["spec"]["containers"])
    mounts = (mount for container in containers for mount in container.get("volumeMounts") or ())
    return (
        any(owner["kind"] == "DaemonSet" for owner in pod["metadata"].get("ownerReferences") or ())
        and volume["hostPath"].get("type", "") in {"", "DirectoryOrCreate"}
        and any(mount["name"] == volume["name"] and not mount.get("readOnly") for mount in mounts)
    )
