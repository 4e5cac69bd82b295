"""System folders that a node without root can write, for as long as BuildKit runs.

BuildKit's libraries have fixed paths for the pipes of steps and for CNI's results, and the runtime keeps the steps'
bundles in ``/run``. So the node's mount namespace gets a tmpfs over each parent of these, in which everything else
that the machine has there is mounted again. Upstream counterpart: RootlessKit's ``--copy-up``.
"""

import os
import tempfile
from contextlib import suppress
from pathlib import Path

from sextant._shared.foundation.files.mountinfo import mount_of
from sextant._systems.containers.runtime.config import STATE_DIR
from sextant._systems.containers.runtime.system.mounts import MS_REC, bind_tree, mount, unmount_tree

_PRIVATE = {Path("/run"): ("containerd", STATE_DIR.name), Path("/var/lib"): ("cni",)}
_MARK = ".sextant-private"
_MS_SHARED = 1 << 20


def cover(data_dir: Path) -> None:
    """Make the folders writable. Only a process in a mount namespace of the node's own may call this."""
    for parent, names in _PRIVATE.items():
        if not parent.is_dir() or os.access(parent, os.W_OK):
            continue
        scratch = Path(tempfile.mkdtemp(prefix="sextant-", dir="/dev/shm"))
        try:
            mount("tmpfs", str(scratch), "tmpfs", options="mode=755,size=64m")
            (scratch / _MARK).touch()
            for entry in parent.iterdir():
                if entry.name not in names:
                    with suppress(FileNotFoundError):  # the machine has just removed it
                        _show(entry, scratch / entry.name, has_data=data_dir.is_relative_to(entry))
            bind_tree(scratch, parent, is_shared=True)
        finally:
            unmount_tree(scratch)
            scratch.rmdir()


def uncover() -> None:
    """Undo ``cover``, also that of an earlier process. The kernel keeps the machine's own mounts in place."""
    for parent in _PRIVATE:
        if (parent / _MARK).exists():
            unmount_tree(parent)


def _show(entry: Path, copy: Path, *, has_data: bool) -> None:
    if entry.is_symlink():
        copy.symlink_to(entry.readlink())
        return
    if entry.is_dir():
        copy.mkdir()
    else:
        copy.touch()
    if has_data and (holder := mount_of(entry)):  # the mounts of containers must be the same before and after
        mount("", str(holder.point), flags=_MS_SHARED | MS_REC)
    bind_tree(entry, copy, is_shared=has_data)
