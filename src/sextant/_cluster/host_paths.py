"""The file that tells a throw-away cluster's nodes which host paths stay the machine's. Other clusters lack it."""

import json
from collections.abc import Iterable
from pathlib import Path

from sextant._cluster.layout import Layout
from sextant._shared.foundation.files import presence

_FILE = "host-paths.json"


def write_host_paths(layout: Layout, paths: Iterable[Path]) -> None:
    (layout.run / _FILE).write_text(json.dumps(list(map(str, paths))))


def read_host_paths(layout: Layout) -> tuple[Path, ...] | None:
    """Return the named paths, or None if all host paths are the machine's."""
    content = presence.read_settings(layout.run / _FILE)
    return None if content is None else tuple(map(Path, json.loads(content)))
