"""Mount points for volumes that are mounted inside a read-only API volume. Upstream: ``MakeNestedMountpoints``."""

import posixpath
from collections.abc import Collection, Sequence
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.node.volumes.atomic_writer import make_mount_point


def make_nested_mount_points(mounts: Sequence[JSONObject], api_volumes: Collection[Path]) -> None:
    """Create a mount point for each of a container's CRI ``mounts`` that lies directly in one of ``api_volumes``.

    Unlike the kubelet, which makes only directories, it also lets a single file be mounted there.
    """
    sources = {Path(posixpath.normpath(mount["containerPath"])): mount.get("hostPath") for mount in mounts}
    for target, source in sources.items():
        outer = next((parent for parent in target.parents if parent in sources), None)
        if outer is not None and (volume := Path(sources[outer] or "")) in api_volumes:
            is_file = source is not None and Path(source).exists() and not Path(source).is_dir()
            make_mount_point(volume, str(target.relative_to(outer)), is_file=is_file)
