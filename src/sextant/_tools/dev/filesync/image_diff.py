"""The files in which two builds of a source differ, so that a compiled program can be synced instead of rolled out."""

import posixpath
from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from sextant._shared.images.local import LocalImage, open_layer
from sextant._shared.images.oci.platform import host_platform
from sextant._tools.project.copy_back import names
from sextant._tools.project.sync.planning import MAX_FILES, SyncedFile, SyncPlan

MAX_BYTES = 64 << 20
"""The limit of the layers that differ, unpacked."""


class _Member(NamedTuple):
    """A layer's entry without its time. Only a regular file has ``content``."""

    content: bytes | None
    link: str
    mode: int
    owner: tuple[int, int]


def plan_image_update(old: LocalImage, new: LocalImage) -> SyncPlan | None:
    """Return the files that turn a container of ``old`` into one of ``new``; None if that takes more than few files."""
    if old.config().process != new.config().process:
        return None
    old_layers, new_layers = (image.manifest(host_platform()).layers for image in (old, new))
    pairs = enumerate(zip(old_layers, new_layers, strict=False))
    shared = next((index for index, (one, other) in pairs if one.digest != other.digest), len(old_layers))
    if len(old_layers) != len(new_layers) or sum(layer.size for layer in new_layers[shared:]) > MAX_BYTES:
        return None
    before = _members(tuple(old.content.path(layer.digest) for layer in old_layers[shared:]))
    after = _members(tuple(new.content.path(layer.digest) for layer in new_layers[shared:]))
    if before is None or after is None:
        return None
    plan = SyncPlan()
    for path in sorted(path for path in before.keys() | after.keys() if before.get(path) != after.get(path)):
        versions = [members[path] for members in (before, after) if path in members]
        is_whiteout = posixpath.basename(path).startswith(".wh.")
        is_plain = all(version.content is not None and version[1:] == versions[0][1:] for version in versions)
        if is_whiteout or not is_plain or not names.is_plain(path):
            return None
        member = after.get(path)
        plan[path] = SyncedFile(member.content, bool(member.mode & 0o100)) if member else SyncedFile(None)
    return plan if len(plan) <= MAX_FILES else None


@lru_cache(maxsize=1)
def _members(layers: tuple[Path, ...]) -> Mapping[str, _Member] | None:
    """Return the entries of ``layers`` other than directories, by path; None if they are too large.

    The last result is kept, as one edit's new layers are the next one's old layers. A blob's name is its digest.
    """
    members = {}
    size = 0
    for layer in layers:
        with open_layer(layer) as archive:
            for info in (info for info in archive if not info.isdir()):
                if (size := size + info.size) > MAX_BYTES:
                    return None
                file = archive.extractfile(info) if info.isreg() else None
                member = _Member(file.read() if file else None, info.linkname, info.mode, (info.uid, info.gid))
                members[posixpath.normpath(f"/{info.name.lstrip('/')}")] = member
    return members
