"""Exchanges the owners in a tree of files, and records that on a directory: docs/format/node.md. These block.

The record lists the steps that are left, so the next call completes an exchange that a crash has cut short.
"""

import contextlib
import errno
import os
import stat
import threading
from collections.abc import Iterator
from pathlib import Path

import msgspec

from sextant._shared.foundation.files.trees import Entry, walk
from sextant._systems.containers.runtime.errors import FailedPreconditionError
from sextant._systems.containers.runtime.keep_id.ids import ROOT, KeptUser, Move

_RECORD = "user.sextant.kept-user.v1"
_CAPABILITIES = "security.capability"
_exchanging = threading.Lock()
"""The thread of a start that was given up works on, and two exchanges in one tree would mix up its owners."""


class Record(msgspec.Struct, rename="camel", omit_defaults=True):
    """Whose ids are exchanged with root's in a tree, once the ``pending`` moves of user and group ids are made."""

    user: KeptUser
    pending: list[tuple[Move, Move]] = []
    is_mixed: bool = False
    """Whether a container with another kept user may have written there too."""


class UnreadableRecordError(FailedPreconditionError):
    """Nobody can tell how the owners in a tree are stored, so they must not be changed."""


def read_record(holder: Path) -> Record | None:
    """Return a tree's record, or None if it has none. Raise ``UnreadableRecordError`` if it is damaged or hidden."""
    try:
        return msgspec.json.decode(os.getxattr(holder, _RECORD), type=Record)
    except (OSError, msgspec.DecodeError) as error:
        if not _may_have_record(holder):
            return None
        problem = f"the record of owners in the extended attribute {_RECORD} of {holder} cannot be read"
        raise UnreadableRecordError(f"{problem}: {error}") from error


def _may_have_record(holder: Path) -> bool:
    try:
        return _RECORD in os.listxattr(holder)  # listing needs no permission to read
    except OSError as error:
        return error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.ENOTSUP)


def write_record(holder: Path, record: Record) -> None:
    """Store a record, except on a file system without extended attributes, as tmpfs was before Linux 6.6."""
    try:
        os.setxattr(holder, _RECORD, msgspec.json.encode(record))
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise


def kept_user(holder: Path) -> KeptUser:
    record = read_record(holder)
    return record.user if record else ROOT


def exchange(tree: Path, user: KeptUser, holder: Path) -> None:
    """Make ``tree``, whose record is on ``holder``, look to ``user``'s namespace as it has looked to its writers."""
    with _exchanging:
        record = read_record(holder) or Record(ROOT)
        pending = record.pending + _moves(record.user, user)
        while pending:
            write_record(holder, Record(user, pending))
            _move(tree, *pending.pop(0))
            if not pending:
                write_record(holder, Record(user))


def exchange_copy(tree: Path, before: KeptUser, after: KeptUser) -> None:
    """Do the same without a record, for a tree that is discarded after a crash."""
    for uids, gids in _moves(before, after):
        _move(tree, uids, gids)


def merge(tree: Path, user: KeptUser) -> None:
    """Give ``user`` both its own files and root's, in a tree that was written without its namespace."""
    _move(tree, (user.uid, 0), (user.gid, 0))


def _moves(before: KeptUser, after: KeptUser) -> list[tuple[Move, Move]]:
    if before == after:
        return []
    undoing = [(uids[::-1], gids[::-1]) for uids, gids in reversed(_moves_from_root(before))]
    return undoing + _moves_from_root(after)


def _moves_from_root(user: KeptUser) -> list[tuple[Move, Move]]:
    return [] if user == ROOT else list(zip(user.uids.moves(), user.gids.moves(), strict=True))


def _move(tree: Path, uids: Move, gids: Move) -> None:
    for entry in _entries(tree.resolve()):  # a volume may be a link to another disk
        owner = entry.status.st_uid, entry.status.st_gid
        uid, gid = (new if own == old else own for own, (old, new) in zip(owner, (uids, gids), strict=True))
        if (uid, gid) != owner:
            with contextlib.suppress(FileNotFoundError):  # a running container has deleted it
                _change_owner(entry, uid, gid)


def _entries(tree: Path) -> Iterator[Entry]:
    yield from walk(tree, crosses_mounts=False)
    parent = os.open(tree.parent, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield Entry(parent, tree.name, tree.lstat())
    finally:
        os.close(parent)


def _change_owner(entry: Entry, uid: int, gid: int) -> None:
    """Change a file's owner, and restore the mode bits and capabilities that the kernel clears then."""
    if not stat.S_ISREG(entry.status.st_mode):
        os.chown(entry.name, uid, gid, dir_fd=entry.parent, follow_symlinks=False)
        return
    file = os.open(entry.name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC, dir_fd=entry.parent)
    try:
        mode = os.fstat(file).st_mode
        capabilities = os.getxattr(file, _CAPABILITIES) if _CAPABILITIES in os.listxattr(file) else b""
        os.fchown(file, uid, gid)
        if mode & (stat.S_ISUID | stat.S_ISGID):
            os.fchmod(file, stat.S_IMODE(mode))
        if capabilities:
            os.setxattr(file, _CAPABILITIES, capabilities)
    finally:
        os.close(file)
