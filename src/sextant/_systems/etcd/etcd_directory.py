"""Imports an etcd data directory, whose data is in the folder ``member``.

``member`` stays authoritative until the new log is durable, and is then renamed to ``member.old``. A crash therefore
leaves one or the other, and an interrupted import is redone. The folder's contents are never modified.
"""

import asyncio
import logging
import os
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import LockHeldError, fsync_dir, make_dir
from sextant._shared.foundation.formats.bbolt import Database, DatabaseError
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.foundation.platform import locks
from sextant._systems.etcd.disk.segment import SCRATCH_PREFIX, open_segment
from sextant._systems.etcd.disk.wal import Durability, FileOptions, SegmentLog
from sextant._systems.etcd.embedded import VERSION, EmbeddedEngine, EngineOptions
from sextant._systems.etcd.engine import Alarm
from sextant._systems.etcd.etcd_backup import read_backup
from sextant._systems.etcd.etcd_guard import RETIRED_MEMBER
from sextant._systems.etcd.etcd_proto.messages import SCHEMA
from sextant._systems.etcd.etcd_wal import RaftLog, read_raft_log
from sextant._systems.etcd.log import Contents
from sextant._systems.etcd.replay import replay
from sextant._systems.etcd.snapshot import ETCD_MEMBER, make_log, remains_of_store
from sextant._systems.etcd.validation import RequestLimits

_LOG: Final = "00000001.log"
_UNLIMITED: Final = 1 << 62
"""No limits apply during replay: etcd already accepted these requests."""


class AdoptionError(SextantError):
    """The etcd data directory cannot be imported as it is."""


def adopt(directory: Path, wal: Path | None = None) -> None:
    """Import a stopped etcd's data in ``directory`` as a store log. Do not call it with an event loop running.

    Keys with their revisions and history, leases, users, roles, alarms, and the cluster and member ids are preserved.
    ``wal`` is etcd's ``--wal-dir``. If it holds no WAL files, those of ``member/wal`` are read.

    Raises:
        AdoptionError: the cluster has several members, the etcd version is too new, or a store already exists.
        LockHeldError: etcd is still running.
        DatabaseError, CorruptLogError: etcd's files are damaged.
        ReplayError: the WAL holds a request that this store does not allow.

    """
    member = directory / ETCD_MEMBER
    retired = _refuse_two_stores(directory)
    database = member / "snap" / "db"
    if not presence.exists(database):
        raise AdoptionError(f"{member} is an etcd's, but {database} is missing")
    with _locked(database), tempfile.TemporaryDirectory(dir=directory, prefix=SCRATCH_PREFIX) as scratch:
        contents, log = _read(member, database, wal)
        if not log.is_alone:
            raise AdoptionError(
                f"{member} is one of several members of a cluster, and may lack what the others have; make a store "
                "from a snapshot of the cluster with: sextant store snapshot restore"
            )
        _write_store(contents, log, Path(scratch), directory)
        member.replace(retired)
        fsync_dir(directory)
    logging.getLogger("sextant.store").warning(
        "went on from the data of an etcd; member.old is kept and may be removed",
        extra={"old_directory": str(retired), "requests_from_its_log": len(log.requests)},
    )


def export_member(directory: Path, target: Path, *, with_uncommitted: bool = False) -> None:
    """Copy a stopped etcd's data in ``directory`` to a new store in ``target``. Do not call it in an event loop.

    Unlike ``adopt``, it takes one of several members too: the store then has what that member knew to be committed.
    ``with_uncommitted`` adds the rest of its log, which may or may not have been acknowledged.
    """
    member = directory / ETCD_MEMBER
    database = member / "snap" / "db"
    make_dir(target)
    with _locked(database), tempfile.TemporaryDirectory(dir=target, prefix=SCRATCH_PREFIX) as scratch:
        _write_store(*_read(member, database, with_uncommitted=with_uncommitted), Path(scratch), target)


def _write_store(contents: Contents, log: RaftLog, scratch: Path, directory: Path) -> None:
    """Write a store log into ``directory``, with ``contents`` and then the requests of ``log`` applied."""
    made = scratch / _LOG
    make_log(contents, made)
    if log.requests:
        made = asyncio.run(_replayed(made, log))
    made.replace(directory / _LOG)
    fsync_dir(directory)


def _refuse_two_stores(directory: Path) -> Path:
    """Return the path to which etcd's ``member`` folder in ``directory`` is renamed after the import.

    Raises AdoptionError if the directory already has a store log, other than the remains of an interrupted import.
    """
    others = remains_of_store(directory)
    if others and (others != [directory / _LOG] or not open_segment(others[0]).is_sealed):
        raise AdoptionError(
            f"{directory} holds two stores, an etcd's in member and another in {others[0].name}: move away the one "
            f"not wanted"
        )
    retired = directory / RETIRED_MEMBER
    if retired.exists():
        raise AdoptionError(f"{directory / ETCD_MEMBER} cannot be taken over while {retired} exists: move that away")
    return retired


@contextmanager
def _locked(database: Path) -> Iterator[None]:
    """Hold the file lock that a running etcd keeps on its database."""
    descriptor = os.open(database, os.O_RDWR)
    try:
        try:
            locks.lock(descriptor)
        except BlockingIOError:
            raise LockHeldError(f"{database} is in use: the etcd that it belongs to must be stopped first") from None
        yield
    finally:
        os.close(descriptor)


def _read(
    member: Path, database: Path, wal: Path | None = None, *, with_uncommitted: bool = False
) -> tuple[Contents, RaftLog]:
    """Read an etcd member's data: the contents of its database, and the WAL entries not yet applied to it."""
    index, alarms = _settings(database)
    if wal is None or not presence.entries(wal, "*.wal"):
        wal = member / "wal"
    log = read_raft_log(wal, member / "snap", index, with_uncommitted=with_uncommitted)
    contents = read_backup(database)
    own = {"cluster_id": log.cluster_id, "member_id": log.member_id}
    return contents._replace(meta={**contents.meta, **own, **alarms}), log


def _settings(database: Path) -> tuple[int, dict[str, int]]:
    """Return an etcd database's consistent index (its last applied raft entry) and its active alarms.

    The alarms are given as metadata entries for the store's log.
    """
    try:
        with closing(Database(database)) as opened:
            meta = dict(opened.items(b"meta"))
            kinds = {SCHEMA["AlarmMember"].decode(key).get("alarm", 0) for key, _ in opened.items(b"alarm")}
        # there is none before 3.6
        version = meta.get(b"storageVersion", b"3.5").decode()
        is_newer = _minor(version) > _minor(VERSION)
    except ValueError as exc:
        raise DatabaseError(f"{database} does not hold what an etcd database holds: {exc}") from exc
    if is_newer:
        raise AdoptionError(f"{database} was written by etcd {version}; data up to that of {VERSION} can be taken over")
    alarms = {f"alarm_{alarm.name.lower()}": 1 for alarm in Alarm if alarm.value in kinds}
    return int.from_bytes(meta.get(b"consistent_index", b"")), alarms


def _minor(version: str) -> list[int]:
    return [int(part) for part in version.split(".")[:2]]


async def _replayed(made: Path, log: RaftLog) -> Path:
    """Apply etcd's unapplied raft requests, ``log``, to the store whose only segment is the file ``made``.

    Returns the path of a sealed segment that holds the result. ``made`` must be the only file in its directory.
    """
    # nothing of this counts before it is in the one file that is synced at the end
    files = SegmentLog(made.parent, FileOptions(Durability.RELAXED, allow_network_file_system=True))
    options = EngineOptions(_UNLIMITED, limits=RequestLimits(_UNLIMITED, _UNLIMITED))
    engine = EmbeddedEngine(files, VirtualClock(), options, scratch=made.parent)
    outcome = made.with_name("outcome")
    async with StandaloneHost("adoption") as host:
        await engine.start(host)
        try:
            await replay(log.requests, engine)
            make_log(files.contents(), outcome)
        finally:
            await engine.stop()
    return outcome
