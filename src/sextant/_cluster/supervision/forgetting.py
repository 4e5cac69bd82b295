"""Deleting a cluster from its data directory, for ``sextant forget``."""

import os
from collections.abc import Collection, Iterable
from pathlib import Path

from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.supervision import archives
from sextant._cluster.supervision.archives import BackupError
from sextant._shared.foundation.files.trees import remove_path
from sextant._shared.foundation.reporting import report_warning
from sextant._systems.containers.runtime.system import mounts
from sextant._systems.kubernetes.node.volumes.hostpaths import written_views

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
    """Delete the cluster's files, which are among ``names``, and then the data directory if it is empty.

    What pods have written to host paths stays, as it would on the host. A new cluster's pods find it again.
    """
    own = [layout.root.resolve() / name for name in names]
    if inside := [path for path in mounts.mount_points() if any(map(path.is_relative_to, own))]:
        down = to_type("down", layout=layout)
        raise BackupError(f"{inside[0]} is still mounted: unmount it if you mounted it, else '{down}' first")
    volumes = [layout.root / archives.VOLUMES, *layout.further_nodes.glob(f"*/{archives.VOLUMES}")]
    places = [*own, *volumes, *(volume for directory in volumes for volume in directory.glob("*"))]
    targets = {os.path.realpath(path): path for path in places if path.is_symlink()}
    kept = _host_path_data(Layout(layout.root.resolve()))
    for path in own:
        if path.name in _MADE_INSIDE:
            _delete_own_entries(path, _MADE_INSIDE[path.name], kept)
        else:
            _delete_except(path, kept)
    for directory, host_path in kept.items():
        report_warning(f"{directory} stays: it has what pods wrote to the host path {host_path}")
    for target, link in targets.items():
        if os.path.lexists(target):
            report_warning(f"{target} is not deleted: only the link {link} led to it")
    layout.restore_journal.unlink(missing_ok=True)
    # Path.is_mount misses a bind mount within one file system
    is_mounted = layout.root.is_mount() or layout.root.resolve() in mounts.mount_points()
    if not any(layout.root.iterdir()) and not is_mounted:
        layout.root.rmdir()


def _host_path_data(layout: Layout) -> dict[Path, Path]:
    """Return the nodes' directories that hold pods' files in place of a host path, each with that path."""
    found: dict[Path, Path] = {}
    for node in (layout.node, *layout.further_nodes.glob("[0-9]*/node")):
        found |= {view: host_path for host_path, view in written_views(node).items()}
        state = node / "daemon-state/var/lib"
        if any(path.is_file() for path in state.rglob("*")):
            found[state] = Path("/var/lib")
    return found


def _delete_except(path: Path, kept: Collection[Path]) -> None:
    if path.is_symlink() or not any(directory.is_relative_to(path) for directory in kept):
        remove_path(path)
    elif path not in kept:
        for child in path.iterdir():
            _delete_except(child, kept)


def _delete_own_entries(directory: Path, patterns: tuple[str, ...], kept: Collection[Path]) -> None:
    if directory.is_symlink():
        directory.unlink()
        return
    names = {match.relative_to(directory).parts[0] for pattern in patterns for match in directory.glob(pattern)}
    for name in names:
        _delete_except(directory / name, kept)
    if directory.is_dir() and not any(directory.iterdir()):
        directory.rmdir()
    elif directory.exists():
        report_warning(f"{directory} stays: Sextant did not make what is left in it")
