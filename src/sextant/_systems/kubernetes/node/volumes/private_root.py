"""The folder that stands for the host's file system on a throw-away node, as a node's container does in kind.

Promise: no ``hostPath`` or ``local`` volume leads to the machine's files, except to the paths that the user has named
and to the kernel's file systems. A privileged pod can still reach them by other means.
"""

import posixpath
import secrets
import shutil
from collections.abc import Iterable, Sequence
from pathlib import Path

from sextant._shared.foundation.files import presence
from sextant._shared.wire.trust import SYSTEM_BUNDLES

_OF_THE_KERNEL = (Path("/dev"), Path("/proc"), Path("/sys"))
_SHARED_MEMORY = Path("/dev/shm")  # noqa: S108 - it holds the files of the machine's programs
_FOLDERS = ("etc", "home", "lib/modules", "media", "mnt", "opt", "root", "run", "srv", "usr/src", "var/lib", "var/log")
_OPEN_FOLDERS = ("dev/shm", "tmp", "var/tmp")
_COPIED_FILES = ("etc/localtime", "etc/os-release", *(bundle.removeprefix("/") for bundle in SYSTEM_BUNDLES))


def private_root_of(node_directory: Path) -> Path:
    return node_directory / "host-root"


def redirected(path: str | Path, root: Path) -> Path:
    """Return the path in the private ``root`` that stands for an absolute one. No link is resolved."""
    return root / posixpath.normpath(path).lstrip("/")


class PrivateRoot:
    """Leads host paths into ``root``. Those in ``named``, and in the cluster's directory ``cluster``, stay."""

    def __init__(self, root: Path, cluster: Path, named: Sequence[Path]) -> None:
        self.root = root
        self.named = named
        self._cluster = cluster

    def create(self, mount_points: Iterable[Path]) -> None:
        """Create what manifests expect a node to have, and the mount points of the named paths."""
        if presence.exists(self.root):  # pods may have put links there
            return
        for name in (*_FOLDERS, *_OPEN_FOLDERS):
            (self.root / name).mkdir(parents=True, mode=0o755)
        for name in _OPEN_FOLDERS:
            (self.root / name).chmod(0o1777)
        (self.root / "var/run").symlink_to("../run")
        (self.root / "etc/machine-id").write_text(f"{secrets.token_hex(16)}\n")
        for name in _COPIED_FILES:
            if Path("/", name).is_file():
                (self.root / name).parent.mkdir(parents=True, exist_ok=True)
                shutil.copyfile(Path("/", name), self.root / name)
        for path in (*mount_points, *self.named):
            point = self.root / path.relative_to("/")
            if path in self.named and not path.is_dir():
                point.parent.mkdir(parents=True, exist_ok=True)
                point.touch()
            else:
                point.mkdir(parents=True, exist_ok=True)

    def locate(self, path: Path) -> Path:
        """Return the path on this machine of a normalized host path. Raises ``OSError`` if a link leads out."""
        is_kernels = any(map(path.is_relative_to, _OF_THE_KERNEL)) and not path.is_relative_to(_SHARED_MEMORY)
        if is_kernels or any(map(path.is_relative_to, (self._cluster, *self.named))):
            return path
        own = (self.root / path.relative_to("/")).resolve()
        if not own.is_relative_to(self.root):
            raise PermissionError(f"the host path {path} is a link that leads out of the node's files")
        return own

    def host_path_of(self, path: Path) -> Path | None:
        """Return the host path that ``path`` stands for, or None if it is not in the private root."""
        return "/" / path.relative_to(self.root) if path.is_relative_to(self.root) else None
