"""The record of the stores and volumes that a data directory has made, which tells "absent" from "new".

A program that finds no data starts without any, and cannot know that a disk is not mounted. The inventory knows, since
it is kept outside the directories that it describes:

- A store is there if it has one of its characteristic files.
- A volume belongs to a pod, so it has no such file and may be empty. An empty one is missing if it is not the directory
  that was last seen with data or as a mount point. Stray files on an unused mount point of fstab count for nothing.

The file is described in docs/format/cluster.md.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Literal, NamedTuple

import msgspec

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files.atomic import make_dir, write_if_changed
from sextant._shared.foundation.files.fstab import unmounted_disk
from sextant._shared.foundation.platform import locks
from sextant._shared.foundation.platform.files import open_private

FILE_NAME = "inventory.json"


class InventoryError(SextantError):
    """A directory that must exist is missing, or the record of them cannot be read."""


class Entry(msgspec.Struct, frozen=True, omit_defaults=True):
    """How to recognize a directory: a store by the glob patterns in ``holds``, a volume by its ``inode``."""

    holds: tuple[str, ...] = ()
    inode: int = 0


class _Record(msgspec.Struct):
    version: Literal[1]
    made: dict[str, Entry]
    since: int = 0


class Missing(NamedTuple):
    """A directory that was made and is not there, with the likely cause."""

    path: Path
    cause: str

    def __str__(self) -> str:
        return f"{self.path} is missing: {self.cause}"


class Inventory:
    """The directories made below ``root``, by their relative paths. Threads and processes may share one file."""

    def __init__(self, root: Path, file: Path | None = None) -> None:
        self.root = root
        self.file = file or root / FILE_NAME

    def begin(self, now: float) -> int:
        """Create the file if there is none, and return the time at which that was first done."""
        if not self._read().since:
            with self._editing() as record:
                record.since = record.since or int(now)
        return self._read().since

    def entries(self) -> dict[str, Entry]:
        return self._read().made

    def _read(self) -> _Record:
        try:
            return msgspec.json.decode(self.file.read_bytes(), type=_Record)
        except FileNotFoundError:
            return _Record(1, {})
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            remedy = "check that all of the cluster's disks are mounted, and delete the file"
            raise InventoryError(f"{self.file} cannot be read: {error}: {remedy}") from error

    def missing(self) -> list[Missing]:
        found = (find_missing(self.root / name, entry) for name, entry in self.entries().items())
        return [missing for missing in found if missing is not None]

    def record(self, name: str, holds: tuple[str, ...] = ()) -> None:
        """Durably record the directory ``name`` if it is there. A store ``holds`` a file of one of these patterns."""
        path = self.root / name
        known = self.entries().get(name)
        entry = known or Entry(holds)
        if find_missing(path, entry):
            return
        if not holds:
            is_distinct = os.path.ismount(path.resolve()) or not is_empty(path)
            entry = Entry(inode=path.stat().st_ino if is_distinct else 0)
        if entry != known:
            with self._editing() as record:
                record.made[name] = entry

    def expect(self, name: str, holds: tuple[str, ...] = ()) -> None:
        """Durably record a directory that is not there, although other evidence shows that it was made."""
        if name not in self.entries():
            with self._editing() as record:
                record.made.setdefault(name, Entry(holds))

    def discard(self, *names: str) -> None:
        """Durably stop expecting these directories."""
        if self.entries().keys() & names:
            with self._editing() as record:
                for name in names:
                    record.made.pop(name, None)

    @contextmanager
    def _editing(self) -> Iterator[_Record]:
        make_dir(self.file.parent)
        lock = open_private(self.file.with_suffix(".lock"), os.O_RDWR | os.O_CREAT)
        try:
            locks.lock(lock, wait=True)
            record = self._read()
            yield record
            write_if_changed(self.file, msgspec.json.encode(record, order="deterministic"))
        finally:
            os.close(lock)


def find_missing(path: Path, entry: Entry) -> Missing | None:
    """Return why ``path`` is not the directory that ``entry`` describes; None if it is."""
    if _is_there(path, entry):
        return None
    if link := next(filter(Path.is_symlink, (path, path.parent)), None):
        return Missing(path, f"{link.name} is a link to {os.path.realpath(link)}, whose disk is probably not mounted")
    if path.is_dir():
        return Missing(path, "the directory has none of its data, so its disk is not mounted or the data was deleted")
    return Missing(path, "it was deleted, moved or not restored, or its disk is not mounted")


def _is_there(path: Path, entry: Entry) -> bool:
    if not path.is_dir():
        return False
    if entry.holds:
        return any(any(path.glob(pattern)) for pattern in entry.holds)
    return entry.inode in (0, path.stat().st_ino) or not (is_empty(path) or unmounted_disk(path))


def is_empty(directory: Path) -> bool:
    """Whether a directory has nothing but what mkfs leaves. One that a container has closed to this user is in use."""
    try:
        with os.scandir(directory) as entries:
            return all(entry.name == "lost+found" for entry in entries)
    except PermissionError:
        return False


def is_broken_link(path: Path) -> bool:
    return path.is_symlink() and not path.exists()
