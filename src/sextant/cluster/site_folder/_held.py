"""Site folders that are older than their meaning.

Up to release 0.1.0, ``manifests/`` and ``images/`` in a data directory were the user's own business. What such a
directory has is not put into the cluster until the user deletes the folder's marker in ``run/``.
"""

from pathlib import Path

from sextant.cluster.layout import Layout
from sextant.foundation.files import write_atomic


def hold_marker(layout: Layout, name: str) -> Path:
    return layout.run / f"{name}-held"


def hold_earlier_folders(layout: Layout) -> None:
    """Mark the folders, if the cluster has only ever run on releases that ignored them."""
    has_run = any((layout.logs / name).exists() for name in ("control-plane.log", "node.log"))
    has_followed_folders = any(layout.run.glob("code-*.lock"))  # every supervisor since 0.2.0 leaves one
    if has_run and not has_followed_folders:
        for name in ("manifests", "images"):
            if any((layout.root / name).glob("*")):
                write_atomic(hold_marker(layout, name), b"")
