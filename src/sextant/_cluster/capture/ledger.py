"""The ledger of a capture: which version of each file has been copied, and what each volume held at its moment.

A file's data is in one of two places. A file that has been quiet is *sent* straight into the archive, so it needs no
local room; if it changes after all, the archive's index withdraws that member. Any other file is *staged*: it gets a
copy in the scratch directory, which can be brought up to date quickly. Copies are named by inode, so they outlast
renames. The ledger is a SQLite file, so memory does not grow with the number of files.

A file under a write lease opens only when the holder gives the lease up, which a frozen holder cannot. So a freeze
skips such a file. After the thaw the file is opened and kept open, which prevents a new lease in the next freeze.
"""

import contextlib
import errno
import os
import sqlite3
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import xxhash

from sextant._cluster.capture.changes import ChangeDetector, age_of, stamp_of
from sextant._cluster.capture.copying import update_copy
from sextant._cluster.capture.index import IndexedTar, checksum_of
from sextant._cluster.capture.items import Item, decode_item, describe, encode_item, header_of
from sextant._cluster.capture.walking import Found, LeasedError, LeftOut, open_after_lease, opened_file, walk_changing
from sextant._cluster.sparse_tar import add_file

QUIET_SECONDS = 30.0
"""How long a file must have been unchanged to be sent while its pod runs."""
_MOST_HELD_OPEN = 512

_SCHEMA = """
pragma journal_mode = off;
pragma synchronous = off;
create table copies (key text primary key, stamp text, is_armed int, member int, name blob, checksum) without rowid;
create table sent (member integer primary key);
create table links (key text primary key, name blob) without rowid;
create table items (volume blob, member int, item blob);
create index items_by_volume on items (volume);
"""


class Volume(NamedTuple):
    """A volume's path in the data directory, and where its data really is."""

    name: str
    source: Path
    left_out: LeftOut | None = None

    def walk(self) -> Iterator[Found]:
        for found in walk_changing(self.source, self.name):
            if not (self.left_out and self.left_out(found)):
                yield found


class _Copy(NamedTuple):
    stamp: str
    is_armed: bool
    """Whether an unchanged stamp proves that the copy is current."""
    member: int | None = None
    """The number of the archive's member, if the file was sent. It then has a name and a checksum too."""
    name: bytes = b""
    checksum: bytes = b""


class Ledger:
    """The copies in the empty directory ``scratch``, which leave ``floor`` bytes free, and those sent to ``tar``."""

    def __init__(self, scratch: Path, floor: int, tar: IndexedTar | None) -> None:
        self._scratch = scratch
        self._floor = floor
        self._tar = tar
        self._changes = ChangeDetector()
        self._database = sqlite3.connect(scratch / "ledger.db")
        self._database.executescript(_SCHEMA)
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
        self._database.execute("delete from links")
        for found in volume.walk():
            if stat.S_ISREG(found.status.st_mode):
                key = _key_of(volume, found)
                if not self._earlier_name(key, found):
                    with contextlib.suppress(FileNotFoundError):
                        self._copy_after_lease(key, found, is_frozen=False)

    def take(self, volume: Volume) -> int:
        """Record a volume whose pods are frozen, in place of any earlier record. Return its ``fingerprint`` as read."""
        return self._take(volume, waits=False)

    def take_thawed(self, volume: Volume) -> None:
        """Record all of a volume whose pods run, as a last resort. The record is not of one moment."""
        self._take(volume, waits=True)

    def outwait_leases(self, volume: Volume) -> None:
        """Open the leased files that ``take`` has skipped, and keep them open. The volume's pods must run."""
        for found in volume.walk():
            if _key_of(volume, found) in self.leased[volume] and len(self._held_open) < _MOST_HELD_OPEN:
                with contextlib.suppress(FileNotFoundError):
                    self._held_open.append(open_after_lease(found))

    def _take(self, volume: Volume, *, waits: bool) -> int:
        self.leased.pop(volume, None)
        self._database.execute("delete from links")
        self._database.execute("delete from items where volume = ?", (os.fsencode(volume.name),))
        seen = xxhash.xxh3_64()
        for found in volume.walk():
            seen.update(_trace_of(found))
            self._record(volume, found, waits=waits)
        return seen.intdigest()

    def items(self, volume: Volume) -> Iterator[Item]:
        """Yield what a volume held at its moment and was not sent, each directory before its contents."""
        query = "select item from items where volume = ? and member is null order by rowid"
        for (data,) in self._database.execute(query, (os.fsencode(volume.name),)):
            yield decode_item(data)

    def staged(self, item: Item) -> Path:
        return self._scratch / item.key

    def withdrawn(self) -> list[int]:
        """Return the members that were sent, and had changed or gone by their volume's moment."""
        return [member for (member,) in self._database.execute("select * from sent except select member from items")]

    def _record(self, volume: Volume, found: Found, *, waits: bool) -> None:
        copy = self._copy_after_lease if waits else self._copy
        key = _key_of(volume, found) if stat.S_ISREG(found.status.st_mode) else ""
        earlier = self._earlier_name(key, found) if key else b""
        try:
            member = copy(key, found, is_frozen=True) if key and not earlier else None
            item = describe(found) if member is None else None
        except LeasedError:
            self.leased.setdefault(volume, set()).add(key)
            return
        except FileNotFoundError:  # the fingerprint will differ
            if not earlier:
                self._database.execute("delete from links where key = ?", (key,))
            return
        if item is not None and key:
            item.key = key
            item.target = earlier
            if waits and not earlier:  # the file may have grown during the wait
                item.size = self.staged(item).stat().st_size
        row = (os.fsencode(volume.name), member, encode_item(item))
        self._database.execute("insert into items values (?, ?, ?)", row)

    def _earlier_name(self, key: str, found: Found) -> bytes:
        """Return the name under which this walk has already met a hard-linked file, or nothing."""
        if found.status.st_nlink == 1:
            return b""
        if row := self._database.execute("select name from links where key = ?", (key,)).fetchone():
            return bytes(row[0])
        self._database.execute("insert into links values (?, ?)", (key, os.fsencode(found.name)))
        return b""

    def _copy_after_lease(self, key: str, found: Found, *, is_frozen: bool) -> int | None:
        try:
            return self._copy(key, found, is_frozen=is_frozen)
        except LeasedError:
            with os.fdopen(open_after_lease(found), "rb") as held:
                status = os.fstat(held.fileno())  # the holder has written what it had cached
                return self._copy(key, found._replace(status=status), is_frozen=is_frozen)

    def _copy(self, key: str, found: Found, *, is_frozen: bool) -> int | None:
        """Bring a file's copy up to date. Return its member's number if it is in the archive."""
        row = self._database.execute("select * from copies where key = ?", (key,)).fetchone()
        known = _Copy(*row[1:]) if row else None
        if known and _is_current(known, found, is_frozen=is_frozen):
            return known.member
        with opened_file(found) as file:
            is_armed = not is_frozen and self._changes.arm(file, found.status, found.parent)
            copy = _Copy(stamp_of(found.status), is_armed)
            if self._tar and not (is_frozen or known) and age_of(found.status) >= QUIET_SECONDS:
                copy = self._send(copy, found, file)
            elif not self._stage(key, file):
                if not is_frozen:
                    return None
                self.lacked_room = True
                copy = self._send(copy, found, file)
        self._database.execute("replace into copies values (?, ?, ?, ?, ?, ?)", (key, *copy))
        return copy.member

    def _stage(self, key: str, file: int) -> bool:
        """Update a staged copy. Return False, and keep none, if there is no room and the archive can take the file."""
        try:
            update_copy(file, self._scratch / key, self._floor)
        except OSError as error:
            if self._tar is None or error.errno not in (errno.ENOSPC, errno.EDQUOT):
                raise
            (self._scratch / key).unlink(missing_ok=True)
            self._database.execute("delete from copies where key = ?", (key,))
            return False
        return True

    def _send(self, copy: _Copy, found: Found, file: int) -> _Copy:
        assert self._tar is not None, "only an archive is sent to"
        member = self._tar.count
        add_file(self._tar, header_of(describe(found)), file)
        self._database.execute("insert into sent values (?)", (member,))
        return copy._replace(member=member, name=os.fsencode(found.name), checksum=self._tar.last_checksum)


def _is_current(copy: _Copy, found: Found, *, is_frozen: bool) -> bool:
    if copy.stamp != stamp_of(found.status):
        return False
    if copy.member is None:
        return copy.is_armed
    if copy.name != os.fsencode(found.name):  # a directory above it was renamed
        return False
    if copy.is_armed or not is_frozen:
        return True
    with opened_file(found) as file:
        return checksum_of(header_of(describe(found)), file) == copy.checksum


def _key_of(volume: Volume, found: Found) -> str:
    return f"{xxhash.xxh3_64_hexdigest(os.fsencode(volume.name))}-{found.status.st_dev}-{found.status.st_ino}"


def _trace_of(found: Found) -> bytes:
    return os.fsencode(f"{found.entry}/{stamp_of(found.status)}/")


def fingerprint(volume: Volume) -> int:
    """Return a number that changes with the name or the stamp of anything in a volume."""
    seen = xxhash.xxh3_64()
    for found in volume.walk():
        seen.update(_trace_of(found))
    return seen.intdigest()


@contextlib.contextmanager
def open_ledger(scratch: Path, floor: int, tar: IndexedTar | None) -> Iterator[Ledger]:
    """Yield a new ledger. The failures of its file are raised as ``OSError``, like those of the copies."""
    try:
        with contextlib.closing(Ledger(scratch, floor, tar)) as ledger:
            yield ledger
    except sqlite3.OperationalError as error:
        code = errno.ENOSPC if error.sqlite_errorcode == sqlite3.SQLITE_FULL else errno.EIO
        raise OSError(code, str(error), str(scratch)) from error
