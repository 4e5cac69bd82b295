"""Checking that a data directory, or an archive of one, has its essential files, and that the keys in them load."""

import os
import posixpath
import shutil
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from sextant._cluster.capture.errors import BackupError
from sextant._cluster.keys import essentials
from sextant._cluster.layout import Layout
from sextant._shared.foundation.formats.tar.entries import HARDLINK, REGULAR, SYMLINK, Entry
from sextant._shared.foundation.reporting import report_warning

_KEY_FOLDERS = ("pki/", "mesh/")
_LARGEST_BYTES = 16 << 20
_MOST_LINKS = 40


def require_essentials(layout: Layout) -> None:
    for loss in essentials.losses(layout):
        if loss.essential.is_required:
            raise BackupError(essentials.describe(layout, loss))


def warn_of_losses(layout: Layout) -> None:
    for loss in essentials.losses(layout):
        report_warning(essentials.describe(layout, loss))


def unusable_keys(layout: Layout) -> list[str]:
    """Describe each essential key that is damaged, or is not that of its certificate."""
    found = []
    for essential in essentials.expected(layout):
        files = [layout.root / name for name in essential.files]
        is_key = files[-1].suffix in (".key", ".pem")
        if is_key and all(map(Path.exists, files)) and not _is_usable(files[-1], files[:-1]):
            found.append(f"a usable {' and '.join(essential.files)} ({essential.what})")
    return found


def _is_usable(key: Path, bundles: list[Path]) -> bool:
    try:
        public = load_pem_private_key(key.read_bytes(), None).public_key()
        loaded = [x509.load_pem_x509_certificates(bundle.read_bytes()) for bundle in bundles]
        return all(public in [certificate.public_key() for certificate in bundle] for bundle in loaded)
    except ValueError, TypeError, UnsupportedAlgorithm:
        return False


class Excerpt:
    """Collects the files of an archive that the checks look at, in the new directory ``scratch``.

    A link counts only if its target is in the archive too: the machine that has any other target may be lost.
    """

    def __init__(self, scratch: Path) -> None:
        scratch.mkdir()
        self._scratch = scratch
        self._copies: dict[str, Path] = {}
        self._links: dict[str, str] = {}

    def place_for(self, member: Entry) -> Path | None:
        """Note a member, and return the path to copy its data to, if that is needed."""
        if not (member.name in essentials.CONSULTED or member.name.startswith(_KEY_FOLDERS)):
            return None
        if member.kind in (SYMLINK, HARDLINK):
            base = posixpath.dirname(member.name) if member.kind == SYMLINK else ""
            self._links[member.name] = os.path.normpath(posixpath.join(base, member.link))
        elif member.kind == REGULAR and member.size <= _LARGEST_BYTES:
            return self._copies.setdefault(member.name, self._scratch / str(len(self._copies)))
        return None

    def as_data_directory(self) -> Layout:
        for name in essentials.CONSULTED:
            target = name
            for _ in range(_MOST_LINKS):
                target = self._links.get(target, target)
            if target in self._copies:
                (self._scratch / name).parent.mkdir(parents=True, exist_ok=True)
                shutil.copyfile(self._copies[target], self._scratch / name)
        return Layout(self._scratch)

    def outside_links(self) -> list[str]:
        """Describe the links that stand for essential files, or their folder, and lead out of the archive."""
        absent = [Path(name) for one in essentials.ESSENTIALS for name in one.files]
        absent = [name for name in absent if not (self._scratch / name).exists()]
        links = (link for link in self._links if any(name.is_relative_to(link) for name in absent))
        return [f"the target of the link {link}, {self._links[link]!r}" for link in sorted(links)]
