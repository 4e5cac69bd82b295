"""Keeping the members of an archive inside the directory into which it is extracted."""

import itertools
import os
from collections.abc import Iterable, Mapping
from pathlib import Path

from sextant._cluster.capture.errors import BackupError
from sextant._cluster.capture.index import LONGEST_PATH, is_longer_than
from sextant._shared.foundation.formats.tar.entries import HARDLINK, Entry


class Boundary:
    """Refuses a member of ``archive`` that would escape ``root`` and the targets of ``disks``, by name or by a link."""

    def __init__(self, root: Path, archive: Path, disks: Mapping[Path, Path] | None = None) -> None:
        self._root = root
        self._archive = archive
        self._allowed = tuple(f"{path}/" for path in (root.resolve(), *(disks or {}).values()))
        self._longest_name = LONGEST_PATH - len(os.fsencode(f"{root}/"))

    def require_all(self, entries: Iterable[Entry]) -> None:
        """Check members against the links that exist now."""
        for _, neighbours in itertools.groupby(entries, lambda entry: entry.name.rpartition("/")[0]):
            for number, entry in enumerate(neighbours):
                self.require_plain(entry)
                if number == 0:
                    self.resolve_folder(entry.name)
                if entry.kind == HARDLINK:
                    self.resolve_link(entry)

    def require_plain(self, entry: Entry) -> None:
        """Check what ``resolve_folder`` of a neighbour does not cover."""
        name = entry.name
        if is_longer_than(name, self._longest_name):
            raise BackupError(f"{self._archive}: the path of {name[:100]!r}... would have over {LONGEST_PATH} bytes")
        if name.startswith("/") or name.rpartition("/")[2] in ("", ".", ".."):
            raise self._escape(name)

    def resolve_folder(self, name: str) -> Path:
        """Return the real path of the folder that holds ``name``."""
        if name.startswith("/") or ".." in name.split("/"):
            raise self._escape(name)
        return self._resolve(name.rpartition("/")[0], name)

    def resolve_link(self, entry: Entry) -> Path:
        """Return the path of the file that a hard link names."""
        self._resolve(entry.link, entry.name)
        link = Path(entry.link)
        return self._resolve(str(link.parent), entry.name) / link.name

    def _resolve(self, path: str, name: str) -> Path:
        resolved = (self._root / path).resolve()
        if not f"{resolved}/".startswith(self._allowed):
            raise self._escape(name)
        return resolved

    def _escape(self, name: str) -> BackupError:
        return BackupError(f"{self._archive}: {name!r} leads out of the data directory")
