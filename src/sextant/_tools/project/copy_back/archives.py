"""The files that are set aside, as docs/format/dev.md describes them.

They are kept in tar archives, which hold any name, mode and link, and in which no tool of the machine runs them.
"""

import io
import os
import re
import tarfile
from collections import Counter
from collections.abc import Iterable, Mapping
from pathlib import Path

from sextant._tools.project.copy_back.container import File
from sextant._tools.project.copy_back.declarations import FILE_NAME
from sextant._tools.project.copy_back.folder import Folder
from sextant._tools.project.copy_back.names import shown
from sextant._tools.project.sources.watching import SET_ASIDE_FOLDER

MAX_BYTES = 1 << 30
_BULKY_BYTES = 16 << 20
_ARCHIVE = re.compile(r"v1-([0-9]+)\.tar")
_IGNORE_FILE = f"{SET_ASIDE_FOLDER}/.gitignore"
_MEMBER_BYTES = 4 * tarfile.BLOCKSIZE
"""What an archive needs for a file beside its content, unless the name is very long."""


class Archives:
    """Those of one source folder. None is ever changed or deleted."""

    def __init__(self, folder: Folder) -> None:
        self._folder = folder

    def require_room(self, sizes: Iterable[int]) -> None:
        """Raise ``OSError`` unless files of these sizes can be added."""
        needed = sum(size + _MEMBER_BYTES for size in sizes)
        if sum(self._sizes().values()) + needed > MAX_BYTES:
            place = self._folder.path / SET_ASIDE_FOLDER
            raise OSError(f"{place} would have over {MAX_BYTES >> 20} MiB; delete the archives that you do not need")

    def add(self, files: Mapping[str, File]) -> Path:
        """Store files durably in a new archive, and return its path."""
        content = _pack(files)
        self.require_room([len(content)])
        hide_from_git(self._folder)
        name = f"{SET_ASIDE_FOLDER}/v1-{max(self._sizes(), default=0) + 1:04}.tar"
        self._folder.write(name, content, 0o600, {})
        return self._folder.path / name

    def _sizes(self) -> dict[int, int]:
        """Return the size of each archive by its number."""
        try:
            with self._folder.place(_IGNORE_FILE) as file:
                found = ((_ARCHIVE.fullmatch(path.name), path) for path in file.parent.iterdir())
                return {int(match[1]): path.lstat().st_size for match, path in found if match}
        except FileNotFoundError:
            return {}


def bulk_warnings(sizes: Mapping[str, int]) -> list[str]:
    """Name the top-level paths that would soon fill the archives, such as a bundler's cache."""
    totals = Counter[str]()
    for name, size in sizes.items():
        totals[name.partition("/")[0]] += size
    return [
        f"{shown(path)} needs {size >> 20} of the archives' {MAX_BYTES >> 20} MiB: "
        f"if it is a cache, list it under 'disposable' in {FILE_NAME}"
        for path, size in totals.most_common()
        if size >= _BULKY_BYTES
    ]


def hide_from_git(folder: Folder) -> None:
    if not folder.look(_IGNORE_FILE).digest:
        folder.write(_IGNORE_FILE, b"*\n", 0o644, {})


def _pack(files: Mapping[str, File]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.GNU_FORMAT) as archive:
        for name, file in sorted(files.items()):
            member = tarfile.TarInfo(name)
            member.mode = file.mode & 0o777
            member.mtime = int(file.modified)
            if file.is_link:
                member.type = tarfile.SYMTYPE
                member.linkname = os.fsdecode(file.content)
            else:
                member.size = len(file.content)
            archive.addfile(member, io.BytesIO(file.content))
    return buffer.getvalue()
