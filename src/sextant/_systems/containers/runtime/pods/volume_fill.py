"""Fills an empty volume with what the image has at its mount path, as Docker does with a new volume."""

import os
import stat
from collections.abc import Collection, Sequence
from pathlib import Path

from sextant._shared.foundation.children.blocking import run_blocking
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.privileges import is_in_user_namespace
from sextant._systems.containers.runtime.errors import InternalError, InvalidArgumentError
from sextant._systems.containers.runtime.keep_id import trees
from sextant._systems.containers.runtime.keep_id.ids import ROOT
from sextant._systems.containers.runtime.unpack.inroot import resolve_in_root


def mounts_to_fill(mounts: Sequence[JSONObject], paths: Collection[str]) -> list[JSONObject]:
    """Return the OCI mounts at ``paths``. A path with two is refused, as only one of them may be written."""
    chosen = [mount for mount in mounts if mount["destination"] in paths]
    destinations = [mount["destination"] for mount in chosen]
    if repeated := [path for path in destinations if destinations.count(path) > 1]:
        raise InvalidArgumentError(f"the volume at {repeated[0]} cannot be filled, as that path is mounted twice")
    return chosen


def fill_volume(volume: Path, rootfs: Path, path: str) -> None:
    """Give ``volume``, if it is empty, the files, owner and mode of the directory ``path`` in ``rootfs``, if any.

    Another container may be writing the volume. So the copy is made beside it, where no container reaches, and then
    moved in. A move that a crash has cut short is completed by the next call.
    """
    partial, complete = (volume.with_name(f".{volume.name}.{stage}") for stage in ("filling", "filled"))
    if not presence.exists(complete):
        if any(volume.iterdir()):
            return
        if is_in_user_namespace() and trees.read_record(volume) is None:
            trees.write_record(volume, trees.Record(ROOT))  # no earlier release has written there
        source = resolve_in_root(rootfs, path)
        if source is None or not presence.is_dir(source):
            return
        if partial.exists():
            remove_tree(partial)
        result = run_blocking("cp", "-a", "--", source, partial, timeout_seconds=None)  # of any size
        if result.returncode:
            if partial.exists():
                remove_tree(partial)
            raise InternalError(f"failed to fill the volume at {path} from the image: {result.stderr.strip()[-500:]}")
        trees.exchange_copy(partial, trees.kept_user(rootfs.parent), trees.kept_user(volume))
        partial.rename(complete)
    status = complete.stat()
    os.chown(volume, status.st_uid, status.st_gid)
    volume.chmod(stat.S_IMODE(status.st_mode))
    for entry in complete.iterdir():
        if not os.path.lexists(volume / entry.name):
            entry.rename(volume / entry.name)
    remove_tree(complete)
