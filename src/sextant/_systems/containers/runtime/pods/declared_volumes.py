"""The folders for the ``VOLUME`` paths of a container's image. Upstream counterpart: containerd's ``volumeMounts``.

Each path gets a directory in the container's bundle, which starts as a copy of the image's and is deleted with the
container. It is on the machine's own file system, so a program such as dockerd can build overlays in it.

The folders are mounted before everything else. A mount of the pod at or above a ``VOLUME`` therefore holds its data,
where containerd would hide that part of the pod's volume behind a folder that does not last.
"""

import os
import posixpath
from collections.abc import Iterable, Sequence
from pathlib import Path, PurePosixPath

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.runtime.pods.volume_fill import fill_volume
from sextant._systems.containers.runtime.unpack.inroot import resolve_in_root

FOLDER = "volumes"
"""The name of the directory in a bundle that holds them."""


def make_volumes(bundle: Path, rootfs: Path, declared: Iterable[str], others: Sequence[JSONObject]) -> list[JSONObject]:
    """Create and fill the folders for the ``declared`` paths, and return their OCI mounts, parents first.

    A path gets none if one of the container's ``others`` mounts covers it, or if the image has a file there.
    """
    covered = [_real_path(rootfs, mount["destination"]) for mount in others]
    mounts: list[JSONObject] = []
    for path in sorted({_real_path(rootfs, path) for path in declared}):
        is_covered = any(map(path.is_relative_to, covered))
        if is_covered or path == path.parent or not _can_be_directory(rootfs, path):
            continue
        (bundle / FOLDER).mkdir(mode=0o700, exist_ok=True)
        folder = bundle / FOLDER / str(len(mounts))
        folder.mkdir()
        folder.chmod(0o755)  # whatever the umask
        fill_volume(folder, rootfs, str(path))
        options = ["rbind", "rprivate", "rw"]
        mounts.append({"destination": str(path), "type": "bind", "source": str(folder), "options": options})
    return mounts


def _real_path(rootfs: Path, path: str) -> PurePosixPath:
    """Return a path in the container with the image's links resolved, as far as it exists."""
    wanted = PurePosixPath(posixpath.normpath("/" + path.lstrip("/")))
    for existing in (wanted, *wanted.parents):
        if found := resolve_in_root(rootfs, str(existing)):
            return PurePosixPath("/", found.relative_to(rootfs.resolve()), wanted.relative_to(existing))
    return wanted


def _can_be_directory(rootfs: Path, path: PurePosixPath) -> bool:
    """Whether the image has neither a file nor a dangling link at a real path or above it."""
    place = rootfs
    for name in path.parts[1:]:
        place /= name
        if not os.path.lexists(place):
            return True
        if place.is_symlink() or not place.is_dir():
            return False
    return True
