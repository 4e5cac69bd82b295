"""Deleting a cluster from its data directory, for ``sextant forget``."""

import os
from collections.abc import Iterable
from pathlib import Path

from sextant.cluster.invocation import to_type
from sextant.cluster.layout import Layout
from sextant.cluster.supervision import archives
from sextant.cluster.supervision.archives import BackupError
from sextant.foundation._reporting import report_warning
from sextant.foundation.trees import remove_path
from sextant.runtime.system import mounts

_MADE_INSIDE = {
    "manifests": (),
    "images": (),
    "snapshots": (f"*/{archives.MANIFEST}", ".scratch-*", ".revision"),
    "history": ("history.db", "history.db-*", "history.damaged", "history.open"),
    "approvals": ("v1",),
    "alertmanager": ("silences", "nflog", "silences.????????????*", "nflog.????????????*"),
    "nodes": ("[0-9]*/runtime", "[0-9]*/node/volumes", "[0-9]*/run/cluster.json"),
}
"""The directories that may be the user's own, with the patterns that reveal which of their entries Sextant made."""


def delete_cluster(layout: Layout, names: Iterable[str]) -> None:
    """Delete the cluster's files, which are among ``names``, and then the data directory if it is empty."""
    own = [layout.root.resolve() / name for name in names]
    if inside := [path for path in mounts.mount_points() if any(map(path.is_relative_to, own))]:
        down = to_type("down", layout=layout)
        raise BackupError(f"{inside[0]} is still mounted: unmount it if you mounted it, else '{down}' first")
    volumes = [layout.root / archives.VOLUMES, *layout.further_nodes.glob(f"*/{archives.VOLUMES}")]
    places = [*own, *volumes, *(volume for directory in volumes for volume in directory.glob("*"))]
    targets = {os.path.realpath(path): path for path in places if path.is_symlink()}
    for path in own:
        if path.name in _MADE_INSIDE:
            _delete_own_entries(path, _MADE_INSIDE[path.name])
        else:
            remove_path(path)
    for target, link in targets.items():
        if os.path.lexists(target):
            report_warning(f"{target} is not deleted: only the link {link} led to it")
    layout.restore_journal.unlink(missing_ok=True)
    # Path.is_mount misses a bind mount within one file system
    is_mounted = layout.root.is_mount() or layout.root.resolve() in mounts.mount_points()
    if not any(layout.root.iterdir()) and not is_mounted:
        layout.root.rmdir()


def _delete_own_entries(directory: Path, patterns: tuple[str, ...]) -> None:
    if directory.is_symlink():
        directory.unlink()
        return
    names = {match.relative_to(directory).parts[0] for pattern in patterns for match in directory.glob(pattern)}
    for name in names:
        remove_path(directory / name)
    if directory.is_dir() and not any(directory.iterdir()):
        directory.rmdir()
    elif directory.exists():
        report_warning(f"{directory} stays: Sextant did not make what is left in it")
