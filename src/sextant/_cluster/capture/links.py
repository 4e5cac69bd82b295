"""Which symbolic links a capture saves by their content, since a rebuilt machine would lack their targets.

Only links that the machine's owner must have made are followed. A pod or a confined system could otherwise link to a
file that it may not read, and get a copy with the next restore.
"""

import os
import stat
from collections.abc import Sequence
from pathlib import Path

from sextant._cluster.capture.walking import walk_changing
from sextant._cluster.layout import Layout
from sextant._shared.foundation.files import presence

_OF_THE_OWNER = ("store", "pki", "certs.d", "node/seccomp", "manifests", "images")
_OF_CONFINED_SYSTEMS = ("mesh", "metrics", "registry")
_FOLLOWED_DIRECTORY = "pki/etcd"


def _links(source: Path, name: str) -> dict[str, Path]:
    names = (found.name for found in walk_changing(source.resolve(), name) if stat.S_ISLNK(found.status.st_mode))
    return {link: source / Path(link).relative_to(name) for link in names}


def followed_links(source: Path, name: str) -> dict[str, Path]:
    """Return the links to follow in the tree ``source``, whose path in the data directory is ``name``."""
    if name not in (*_OF_THE_OWNER, _FOLLOWED_DIRECTORY):
        return {}
    links = _links(source, name).items()
    return {
        link: path
        for link, path in links
        if presence.is_file(path) or (link == _FOLLOWED_DIRECTORY and presence.is_dir(path))
    }


def unsaved_targets(layout: Layout, paths: Sequence[str]) -> dict[str, str]:
    """Return the targets that a backup of the relative ``paths`` lacks, by their links. Volumes are not searched."""
    saved = {name: (layout.root / name).resolve() for name in paths if presence.exists(layout.root / name)}
    found = {}
    for name in sorted(saved.keys() & {*_OF_THE_OWNER, *_OF_CONFINED_SYSTEMS}):
        followed = followed_links(saved[name], name)
        for link, path in _links(saved[name], name).items():
            target = Path(os.path.realpath(path))
            if link not in followed and not any(map(target.is_relative_to, saved.values())):
                found[link] = str(target)
    return found
