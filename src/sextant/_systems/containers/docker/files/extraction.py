"""Extracts an archive by the rules of ``docker cp``. Only for a process that has entered its view."""

import os
import posixpath
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import IO

from sextant._shared.foundation.formats.tar.entries import DIRECTORY, HARDLINK, REGULAR, Entry
from sextant._shared.foundation.formats.tar.reading import TarReader
from sextant._shared.foundation.formats.tar.source import ByteSource
from sextant._systems.containers.docker.errors import DockerError
from sextant._systems.containers.docker.files.compression import decompressed
from sextant._systems.containers.runtime.keep_id.ids import NO_EXCHANGE, Exchange
from sextant._systems.containers.runtime.unpack.layer import LayerApplier, UnpackLimits


def extract(
    archive: IO[bytes],
    directory: str,
    owner: Sequence[int] | None,
    *,
    keeps_kinds: bool,
    ids: tuple[Exchange, Exchange] = NO_EXCHANGE,
) -> None:
    """Extract into ``directory``. With ``keeps_kinds``, a directory and a file may not replace each other."""
    source = ByteSource(decompressed(archive))
    with LayerApplier(Path("/"), UnpackLimits(), has_whiteouts=False) as applier:
        applier.apply(_PlacedEntries(source, directory, owner, ids, keeps_kinds=keeps_kinds))
    source.drain()


class _PlacedEntries(TarReader):
    """An archive's entries with their paths in the container. Links on the way are followed, as it would see them."""

    def __init__(
        self,
        source: ByteSource,
        directory: str,
        owner: Sequence[int] | None,
        ids: tuple[Exchange, Exchange],
        *,
        keeps_kinds: bool,
    ) -> None:
        super().__init__(source)
        self._directory = directory
        self._owner = owner
        self._ids = ids
        self._keeps_kinds = keeps_kinds

    def __iter__(self) -> Iterator[Entry]:
        for entry in super().__iter__():
            entry.name = self._place(entry.name)
            if self._keeps_kinds:
                self._require_same_kind(entry)
            if entry.kind == HARDLINK:
                entry.link = self._place(entry.link)
            if entry.kind not in (REGULAR, DIRECTORY):
                entry.xattrs = {}  # these are set through /proc, which the view lacks
            uid, gid = self._owner or (entry.uid, entry.gid)
            entry.uid, entry.gid = self._ids[0].stored(uid), self._ids[1].stored(gid)
            if entry.name != self._directory:  # which keeps its own attributes
                yield entry

    def _place(self, name: str) -> str:
        path = posixpath.normpath(posixpath.join(self._directory, name.lstrip("/")))
        if posixpath.commonpath([path, self._directory]) != self._directory:
            raise DockerError(f'"{name}" is outside of "{self._directory}"')
        return path

    def _require_same_kind(self, entry: Entry) -> None:
        if not os.path.lexists(entry.name):
            return
        is_directory = stat.S_ISDIR(os.lstat(entry.name).st_mode)
        if is_directory != (entry.kind == DIRECTORY):
            old, new = ("directory", "non-directory") if is_directory else ("non-directory", "directory")
            raise DockerError(f'cannot overwrite {old} "{entry.name}" with {new} "{self._directory}"')
