"""The ledger of a capture: which version of each file has been copied, and what each volume held at its moment.

A file's data is in one of two places. A file that has been quiet is *sent* straight into the archive, so it needs no
local room; if it changes after all, the archive's index withdraws that member. Any other file is *staged*: it gets a
copy in the scratch directory, which can be brought up to date quickly. Copies are named by inode, so they outlast
renames.

Each pass over a volume brings its records up to date. An entry that has not changed costs one ``lstat``. The records
are in a SQLite file, one row for each directory, so memory grows only with the largest directory.

A file under a write lease opens only when the holder gives the lease up, which a frozen holder cannot. So a freeze
skips such a file. After the thaw the file is opened and kept open, which prevents a new lease in the next freeze.
"""

import array
import contextlib
import enum
import errno
import os
import sqlite3
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import msgspec
import xxhash

from sextant._cluster.capture.changes import ChangeDetector, age_of, is_settled, stamp_of
from sextant._cluster.capture.copying import update_copy
from sextant._cluster.capture.index import IndexedTar, checksum_of
from sextant._cluster.capture.members import describe, describe_hard_link, file_blocks
from sextant._cluster.capture.walking import (
    Found,
    LeasedError,
    LeftOut,
    open_after_lease,
    open_file,
    takes_all,
    walk_changing,
    walk_folders,
)
from sextant._shared.foundation.formats.tar.entries import ENCODING, Entry, pack_entry, unpack_entry

QUIET_SECONDS = 30.0
"""How long a file must have been unchanged to be sent while its pod runs."""
_MOST_HELD_OPEN = 512

_SCHEMA = """
pragma journal_mode = off;
pragma synchronous = off;
create table folders (place integer primary key, volume blob, name blob, is_taken int, records blob);
create unique index folders_by_name on folders (volume, name);
create table links (key text primary key, name blob) without rowid;
"""


class Volume(NamedTuple):
    """A volume's path in the data directory, and where its data really is."""

    name: str
    source: Path
    left_out: LeftOut = takes_all


class _Pass(enum.Enum):
    AHEAD = "while the pods run, to shorten the freeze"
    FROZEN = "while the pods are frozen"
    THAWED = "while the pods run, in place of a freeze"


class _Record(msgspec.Struct, array_like=True, gc=False):
    """An entry as it was read. It was either sent as the archive's ``member``, or it has a packed ``entry``."""

    stamp: int
    is_armed: bool
    """Whether an unchanged stamp proves that the record is current."""
    member: int | None = None
    checksum: bytes = b""
    entry: bytes = b""
    key: str = ""
    """The name of a regular file's staged copy."""


_decode_records = msgspec.msgpack.Decoder(dict[bytes, _Record]).decode


class Ledger:
    """The copies in the empty directory ``scratch``, which leave ``floor`` bytes free, and those sent to ``tar``."""

    def __init__(self, scratch: Path, floor: int, tar: IndexedTar | None) -> None:
        self._scratch = scratch
        self._floor = floor
        self._tar = tar
        self._changes = ChangeDetector()
        self._database = sqlite3.connect(scratch / "ledger.db")
        self._database.executescript(_SCHEMA)
        self._last_place = 0
        self._sent = array.array("Q")
        self.lacked_room = False
        """Whether a file had to be sent during a freeze."""
        self.leased: dict[Volume, set[str]] = {}
        """The volumes whose record is incomplete, with the keys of the leased files that it lacks."""
        self._held_open: list[int] = []

    def close(self) -> None:
        while self._held_open:
            os.close(self._held_open.pop())
        self._database.close()

    def copy_ahead(self, volume: Volume) -> None:
        """Copy what is new or has changed in a volume whose pods run."""
        self._update(volume, _Pass.AHEAD)

    def take(self, volume: Volume) -> int:
        """Record a volume whose pods are frozen, in place of any earlier record. Return its ``fingerprint`` as read."""
        return self._update(volume, _Pass.FROZEN)

    def take_thawed(self, volume: Volume) -> None:
        """Record all of a volume whose pods run, as a last resort. The record is not of one moment."""
        self._update(volume, _Pass.THAWED)

    def outwait_leases(self, volume: Volume) -> None:
        """Open the leased files that ``take`` has skipped, and keep them open. The volume's pods must run."""
        for found in walk_changing(volume.source, volume.name):
            if _key_of(volume, found) in self.leased[volume] and len(self._held_open) < _MOST_HELD_OPEN:
                with contextlib.suppress(FileNotFoundError):
                    self._held_open.append(open_after_lease(found))

    def unsent(self, volume: Volume) -> Iterator[tuple[Entry, str]]:
        """Yield what a volume held at its moment and was not sent, with the paths of the staged copies.

        Each directory comes before its contents.
        """
        query = "select records from folders where volume = ? and is_taken order by place"
        for (data,) in self._database.execute(query, (os.fsencode(volume.name),)):
            for record in _decode_records(data).values():
                if record.member is None:
                    yield unpack_entry(record.entry), f"{self._scratch}/{record.key}"

    def withdrawn(self) -> list[int]:
        """Return the members that were sent, and had changed or gone by their volume's moment."""
        is_kept = bytearray(self._tar.count if self._tar else 0)
        for (data,) in self._database.execute("select records from folders where is_taken"):
            for record in _decode_records(data).values():
                if record.member is not None:
                    is_kept[record.member] = True
        return [member for member in self._sent if not is_kept[member]]

    def _update(self, volume: Volume, when: _Pass) -> int:
        """Bring a volume's records up to date, and return its ``fingerprint`` as read."""
        self.leased.pop(volume, None)
        self._database.execute("delete from links")
        last_earlier_place = self._last_place
        seen = 0
        for folder in walk_folders(volume.source, volume.name):
            known = self._load(volume, folder.name)
            records = {}
            for entry, status in folder.entries:
                if volume.left_out(status):
                    continue
                name = entry.encode(ENCODING, "surrogateescape")
                stamp = stamp_of(status)
                seen = hash((seen, entry, stamp))
                record = known.pop(name, None)
                if not (record and record.is_armed and record.stamp == stamp and status.st_nlink == 1):
                    record = self._record(volume, folder.found(entry, status), record, when)
                if record:
                    records[name] = record
            self._store(volume, folder.name, records, when)
        vanished = (os.fsencode(volume.name), last_earlier_place)
        self._database.execute("delete from folders where volume = ? and place <= ?", vanished)
        return seen

    def _load(self, volume: Volume, folder: str) -> dict[bytes, _Record]:
        query = "select records from folders where volume = ? and name = ?"
        row = self._database.execute(query, (os.fsencode(volume.name), os.fsencode(folder))).fetchone()
        return _decode_records(row[0]) if row else {}

    def _store(self, volume: Volume, folder: str, records: dict[bytes, _Record], when: _Pass) -> None:
        self._last_place += 1
        names = (os.fsencode(volume.name), os.fsencode(folder))
        row = (self._last_place, *names, when is not _Pass.AHEAD, msgspec.msgpack.encode(records))
        self._database.execute("replace into folders values (?, ?, ?, ?, ?)", row)

    def _record(self, volume: Volume, found: Found, known: _Record | None, when: _Pass) -> _Record | None:
        """Return an entry's current record, or None if it has vanished, is leased, or finds no room yet."""
        if not stat.S_ISREG(found.status.st_mode):
            return _record_other(found, known)
        is_linked = found.status.st_nlink > 1
        if is_linked and (earlier := self._earlier_name(_key_of(volume, found), found)):
            entry = pack_entry(describe_hard_link(found, earlier))
            return _Record(stamp_of(found.status), is_armed=False, entry=entry, key=_key_of(volume, found))
        try:
            record = self._record_file(volume, found, known, when)
        except FileNotFoundError:  # the fingerprint will differ
            record = None
        if is_linked and record is None:
            self._database.execute("delete from links where key = ?", (_key_of(volume, found),))
        return record

    def _earlier_name(self, key: str, found: Found) -> str:
        """Return the name under which this pass has already met a hard-linked file, or nothing."""
        if row := self._database.execute("select name from links where key = ?", (key,)).fetchone():
            return os.fsdecode(row[0])
        self._database.execute("insert into links values (?, ?)", (key, os.fsencode(found.name)))
        return ""

    def _record_file(self, volume: Volume, found: Found, known: _Record | None, when: _Pass) -> _Record | None:
        if known and known.stamp == stamp_of(found.status):
            is_checked_later = known.member is not None and when is _Pass.AHEAD
            if known.is_armed or is_checked_later:
                return known
        try:
            file = open_file(found)
        except LeasedError:
            if when is _Pass.FROZEN:
                self.leased.setdefault(volume, set()).add(_key_of(volume, found))
                return None
            file = open_after_lease(found)
            found = found._replace(status=os.fstat(file))  # the holder has written what it had cached
        try:
            return self._copy(volume, found, file, known, when)
        finally:
            os.close(file)

    def _copy(self, volume: Volume, found: Found, file: int, known: _Record | None, when: _Pass) -> _Record | None:
        """Bring the copy of an open file up to date."""
        stamp = stamp_of(found.status)
        entry = describe(found, file)
        may_be_current = known and known.member is not None and known.stamp == stamp
        if known and may_be_current and checksum_of(file_blocks(entry, file)) == known.checksum:
            return known
        is_ahead = when is _Pass.AHEAD
        record = _Record(stamp, is_ahead and self._changes.arm(file, found.status, found.parent))
        if self._tar and is_ahead and not known and age_of(found.status) >= QUIET_SECONDS:
            return self._send(record, entry, file)
        key = _key_of(volume, found)
        size = self._stage(key, file)
        if size is not None:
            entry.size = size
            record.entry = pack_entry(entry)
            record.key = key
            return record
        if is_ahead:
            return None
        self.lacked_room = True
        return self._send(record, entry, file)

    def _stage(self, key: str, file: int) -> int | None:
        """Update a staged copy and return its size. Keep none if there is no room and the archive can take the file."""
        copy = f"{self._scratch}/{key}"
        try:
            return update_copy(file, copy, self._floor)
        except OSError as error:
            if self._tar is None or error.errno not in (errno.ENOSPC, errno.EDQUOT):
                raise
            Path(copy).unlink(missing_ok=True)
            return None

    def _send(self, record: _Record, entry: Entry, file: int) -> _Record:
        assert self._tar is not None, "only an archive is sent to"
        record.member = self._tar.count
        record.checksum = self._tar.add_file(entry, file)
        self._sent.append(record.member)
        return record


def _record_other(found: Found, known: _Record | None) -> _Record | None:
    """Return the record of a directory, a symbolic link or a special file, or None if it has vanished."""
    stamp = stamp_of(found.status)
    if known and known.is_armed and known.stamp == stamp:
        return known
    is_armed = is_settled(found.status)
    try:
        return _Record(stamp, is_armed, entry=pack_entry(describe(found)))
    except FileNotFoundError:
        return None


def _key_of(volume: Volume, found: Found) -> str:
    return f"{xxhash.xxh3_64_hexdigest(os.fsencode(volume.name))}-{found.status.st_dev}-{found.status.st_ino}"


def fingerprint(volume: Volume) -> int:
    """Return a number that changes with the name or the stamp of anything in a volume. It holds within one process."""
    seen = 0
    for folder in walk_folders(volume.source, volume.name):
        for entry, status in folder.entries:
            if not volume.left_out(status):
                seen = hash((seen, entry, stamp_of(status)))
    return seen


@contextlib.contextmanager
def open_ledger(scratch: Path, floor: int, tar: IndexedTar | None) -> Iterator[Ledger]:
    """Yield a new ledger. The failures of its file are raised as ``OSError``, like those of the copies."""
    try:
        with contextlib.closing(Ledger(scratch, floor, tar)) as ledger:
            yield ledger
    except (sqlite3.OperationalError, sqlite3.DataError) as error:
        code = errno.ENOSPC if error.sqlite_errorcode == sqlite3.SQLITE_FULL else errno.EIO
        raise OSError(code, str(error), str(scratch)) from error
