"""Site folders that are older than their meaning.

Up to release 0.1.0, ``manifests/`` and ``images/`` in a data directory were the user's own business. What such a
directory has is not put into the cluster until the user deletes the folder's marker in ``run/``.
"""

from pathlib import Path

from sextant._cluster.layout import Layout


def hold_marker(layout: Layout, name: str) -> Path:
    return layout.run / f"{name}-held"
