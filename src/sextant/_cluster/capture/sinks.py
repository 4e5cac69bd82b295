"""Where a capture goes: into an archive, or into a directory."""

import contextlib
import os
import stat
from pathlib import Path
from typing import Protocol

from sextant._cluster.capture.copying import copy_tree
from sextant._cluster.capture.index import IndexedTar
from sextant._cluster.capture.items import Item, describe, header_of
from sextant._cluster.capture.ledger import Ledger, Volume
from sextant._cluster.capture.links import followed_links
from sextant._cluster.capture.tar_trees import IN_VOLUMES, add_tree
from sextant._cluster.capture.walking import LeftOut, walk_changing
from sextant._cluster.sparse_tar import add_file

_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW


class Sink(Protocol):
    """Takes the parts of a cluster, by their paths in the data directory."""

    @property
    def tar(self) -> IndexedTar | None:
        """The archive to which files can be sent ahead."""

    @property
    def left_out(self) -> LeftOut | None:
        """The test for the files that the sink does not take."""

    def add_directory(self, source: Path, name: str) -> None:
        """Add a directory without its contents."""

    def add_tree(self, source: Path, name: str) -> None:
        """Add a file or a directory as it is now."""

    def add_volume(self, volume: Volume, ledger: Ledger) -> None:
        """Add a volume as the ledger has taken it."""


class ArchiveSink:
    """Writes to an archive."""

    def __init__(self, tar: IndexedTar, left_out: LeftOut = lambda _found: False) -> None:
        self.left_out = left_out
        self.tar = tar
        tar.keeps_members = False

    def add_directory(self, source: Path, name: str) -> None:
        self.tar.addfile(header_of(_describe_top(source, name)))

    def add_tree(self, source: Path, name: str) -> None:
        links = followed_links(source, name)
        add_tree(self.tar, source, name, lambda found: found.name in links or self.left_out(found))
        for link, path in links.items():
            self.add_tree(path, link)

    def add_volume(self, volume: Volume, ledger: Ledger) -> None:
        for item in ledger.items(volume):
            header = header_of(item)
            if header.isreg():
                with ledger.staged(item).open("rb", buffering=0) as file:
                    add_file(self.tar, header, file.fileno())
            else:
                self.tar.addfile(header)


class DirectorySink:
    """Fills ``root``, and leaves ``floor`` bytes free. The ledger's copies must be on the same file system."""

    tar = None
    left_out = None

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
            for item in ledger.items(volume):
                builder.ascend_to(item.name.count(b"/") - volume.name.count("/"))
                builder.create(item, ledger.staged(item))
            builder.ascend_to(0)


def _describe_top(source: Path, name: str) -> Item:
    with contextlib.closing(walk_changing(source.resolve(strict=True), name)) as entries:
        return describe(next(entries))


class _TreeBuilder:
    """Creates items in a tree of any depth. A directory gets its attributes when it is left."""

    def __init__(self, top: Path) -> None:
        self._current = os.open(top, _DIRECTORY)
        self._entered: list[Item] = []

    def close(self) -> None:
        os.close(self._current)

    def ascend_to(self, depth: int) -> None:
        while len(self._entered) > depth:
            self._move(b"..")
            self._set_attributes(self._entered.pop())

    def create(self, item: Item, staged: Path) -> None:
        path = self._path_of(item)
        if stat.S_ISDIR(item.mode):
            path.mkdir(0o700)
            self._move(os.fsencode(path.name))
            self._entered.append(item)
            return
        if stat.S_ISREG(item.mode):
            path.hardlink_to(staged)
        elif stat.S_ISLNK(item.mode):
            path.symlink_to(item.target)
        else:
            os.mknod(path, item.mode, item.device)
        self._set_attributes(item)

    def _path_of(self, item: Item) -> Path:
        return Path(f"/proc/self/fd/{self._current}", os.fsdecode(item.name.rpartition(b"/")[2]))

    def _move(self, name: bytes) -> None:
        opened = os.open(name, _DIRECTORY, dir_fd=self._current)
        os.close(self._current)
        self._current = opened

    def _set_attributes(self, item: Item) -> None:
        path = self._path_of(item)
        os.chown(path, item.uid, item.gid, follow_symlinks=False)  # first: it drops capabilities and the setuid bit
        for name, value in item.attributes.items():
            if name != b"security.selinux":  # that is the policy's
                os.setxattr(path, name, value, follow_symlinks=False)
        if not stat.S_ISLNK(item.mode):
            path.chmod(stat.S_IMODE(item.mode))
        nanoseconds = item.mtime[0] * 10**9 + item.mtime[1]
        os.utime(path, ns=(nanoseconds, nanoseconds), follow_symlinks=False)
