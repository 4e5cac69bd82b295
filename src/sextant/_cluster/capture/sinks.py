"""Where a capture goes: into an archive, or into a directory."""

import contextlib
import os
import stat
from pathlib import Path
from typing import Protocol

from sextant._cluster.capture.copying import copy_tree
from sextant._cluster.capture.index import IndexedTar
from sextant._cluster.capture.ledger import Ledger, Volume
from sextant._cluster.capture.links import followed_links
from sextant._cluster.capture.members import FILE_TYPES, describe
from sextant._cluster.capture.tar_trees import IN_VOLUMES, add_tree
from sextant._cluster.capture.walking import LeftOut, takes_all, walk_changing
from sextant._shared.foundation.formats.tar.entries import DIRECTORY, HARDLINK, REGULAR, SYMLINK, Entry

_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW


class Sink(Protocol):
    """Takes the parts of a cluster, by their paths in the data directory."""

    @property
    def tar(self) -> IndexedTar | None:
        """The archive to which files can be sent ahead."""

    @property
    def left_out(self) -> LeftOut:
        """The test for the files that the sink does not take."""

    def add_directory(self, source: Path, name: str) -> None:
        """Add a directory without its contents."""

    def add_tree(self, source: Path, name: str) -> None:
        """Add a file or a directory as it is now."""

    def add_volume(self, volume: Volume, ledger: Ledger) -> None:
        """Add a volume as the ledger has taken it."""


class ArchiveSink:
    """Writes to an archive."""

    def __init__(self, tar: IndexedTar, left_out: LeftOut = takes_all) -> None:
        self.left_out = left_out
        self.tar = tar

    def add_directory(self, source: Path, name: str) -> None:
        self.tar.add(_describe_top(source, name))

    def add_tree(self, source: Path, name: str) -> None:
        links = followed_links(source, name)
        add_tree(self.tar, source, name, lambda found: found.name in links or self.left_out(found.status))
        for link, path in links.items():
            self.add_tree(path, link)

    def add_volume(self, volume: Volume, ledger: Ledger) -> None:
        for entry, staged in ledger.unsent(volume):
            if entry.kind == REGULAR:
                with open(staged, "rb", buffering=0) as file:  # noqa: PTH123 - a Path for each file is slow
                    self.tar.add_file(entry, file.fileno())
            else:
                self.tar.add(entry)


class DirectorySink:
    """Fills ``root``, and leaves ``floor`` bytes free. The ledger's copies must be on the same file system."""

    tar = None
    left_out = staticmethod(takes_all)

    def __init__(self, root: Path, floor: int) -> None:
        self._root = root
        self._floor = floor

    def add_directory(self, source: Path, name: str) -> None:
        target = self._root / name
        target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        target.mkdir()
        target.chmod(stat.S_IMODE(source.stat().st_mode))

    def add_tree(self, source: Path, name: str) -> None:
        copy_tree(source, self._root / name, is_volume=bool(IN_VOLUMES.match(name)), floor=self._floor)
        if name.partition("/")[0] == "pki":  # a snapshot is restored in place, where the other links are to stay links
            for link, path in followed_links(source, name).items():
                (self._root / link).unlink()
                self.add_tree(path, link)

    def add_volume(self, volume: Volume, ledger: Ledger) -> None:
        with contextlib.closing(_TreeBuilder((self._root / volume.name).parent)) as builder:
            for entry, staged in ledger.unsent(volume):
                builder.ascend_to(entry.name.count("/") - volume.name.count("/"))
                builder.create(entry, staged)
            builder.ascend_to(0)


def _describe_top(source: Path, name: str) -> Entry:
    with contextlib.closing(walk_changing(source.resolve(strict=True), name)) as entries:
        return describe(next(entries))


class _TreeBuilder:
    """Creates entries in a tree of any depth. A directory gets its attributes when it is left."""

    def __init__(self, top: Path) -> None:
        self._current = os.open(top, _DIRECTORY)
        self._entered: list[Entry] = []

    def close(self) -> None:
        os.close(self._current)

    def ascend_to(self, depth: int) -> None:
        while len(self._entered) > depth:
            self._move("..")
            self._set_attributes(self._entered.pop())

    def create(self, entry: Entry, staged: str) -> None:
        base = entry.name.rpartition("/")[2]
        if entry.kind == DIRECTORY:
            os.mkdir(base, 0o700, dir_fd=self._current)
            self._move(base)
            self._entered.append(entry)
            return
        if entry.kind in (REGULAR, HARDLINK):
            os.link(staged, base, dst_dir_fd=self._current)
        elif entry.kind == SYMLINK:
            os.symlink(entry.link, base, dir_fd=self._current)
        else:
            os.mknod(base, FILE_TYPES[entry.kind] | entry.mode, os.makedev(*entry.device), dir_fd=self._current)
        if entry.kind != HARDLINK:  # the file's first name has them
            self._set_attributes(entry)

    def _move(self, name: str) -> None:
        opened = os.open(name, _DIRECTORY, dir_fd=self._current)
        os.close(self._current)
        self._current = opened

    def _set_attributes(self, entry: Entry) -> None:
        base = entry.name.rpartition("/")[2]
        # first: it drops capabilities and the setuid bit
        os.chown(base, entry.uid, entry.gid, dir_fd=self._current, follow_symlinks=False)
        for name, value in entry.xattrs.items():
            if name != "security.selinux":  # that is the policy's
                os.setxattr(f"/proc/self/fd/{self._current}/{base}", name, value, follow_symlinks=False)
        if entry.kind != SYMLINK:
            os.chmod(base, entry.mode, dir_fd=self._current)
        os.utime(base, ns=(entry.mtime_ns, entry.mtime_ns), dir_fd=self._current, follow_symlinks=False)
