"""The ``file_log`` receiver: polls for files and emits their new records."""

import asyncio
import grp
import math
import os
import pwd
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from itertools import takewhile
from pathlib import Path
from typing import Any, Final, NamedTuple

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.timeslices import TimeSlice
from sextant._shared.foundation.files.atomic import fsync_dir
from sextant._shared.foundation.formats.bbolt import Database
from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.collector.component import Consumer, Settings, Signal
from sextant._systems.collector.interfaces import CollectorStorage, Storage
from sextant._systems.collector.receivers.file_log.checkpoints import Checkpoint, Checkpoints, furthest, load, save
from sextant._systems.collector.receivers.file_log.collector_checkpoints import collector_checkpoints
from sextant._systems.collector.receivers.file_log.config import FileLogConfig
from sextant._systems.collector.receivers.file_log.entries import EntryMaker
from sextant._systems.collector.receivers.file_log.matcher import Criteria, FileMatcher
from sextant._systems.collector.receivers.file_log.reader import LogFile, Record
from sextant._systems.collector.receivers.stanza.emitter import LogEmitter
from sextant._systems.collector.receivers.stanza.entry import Entry
from sextant._systems.collector.receivers.stanza.pipeline import LogPipeline
from sextant._systems.collector.reload_state import Handover
from sextant._systems.collector.takeover import resume, take_over

_FILE: Final = "known_files.json"
_RECORDS_AT_ONCE: Final = 200
"""A read with more records is bulk work, so files with a backlog take turns."""
_SAVE_SECONDS: Final = 1.0
"""How often checkpoints are saved during a long poll."""
_STORED_TYPES: Final = ("filelog", "file_log")
"""The spellings in the name of the Collector's file. Version 0.166 uses the first, whichever is configured."""
_SCOPE: Final = "github.com/open-telemetry/opentelemetry-collector-contrib/receiver/filelogreceiver"


class _Position(NamedTuple):
    """What a receiver hands to its successor in a reload."""

    checkpoints: Checkpoints
    open_files: dict[Checkpoint, LogFile]
    poll: int
    criteria: Criteria


class FileLog:
    """The ``file_log`` receiver. Files stay open until the next poll, so that a rotated file is read to its end."""

    def __init__(self, config: FileLogConfig, settings: Settings, next_: Mapping[Signal, Consumer]) -> None:
        self._config = config
        self._settings = settings
        self._clock = settings.clock
        self._sender = LogEmitter(next_[Signal.LOGS], settings, config.retry_on_failure, scope=_SCOPE)
        self._matcher = FileMatcher(config.criteria)
        self._splitter = config.splitter()
        self._pipeline = LogPipeline(config.operators, settings.logger)
        if config.header is not None:
            LogPipeline(config.header.metadata_operators, settings.logger)  # for its warnings
        self._entries = EntryMaker(config, settings.logger)
        self._header = None if config.header is None else Regex(config.header.pattern)
        self._checkpoints = Checkpoints()
        self._open: dict[Checkpoint, LogFile] = {}
        self._unreadable: set[str] = set()
        self._store: Path | None = None
        self._poll = 0
        self._from_beginning = config.start_at == "beginning"
        self._is_ending = False
        self._is_dirty = False
        self._is_unwritable = False
        self._saved_at = self._clock.monotonic()
        self._turn = asyncio.Lock()
        self._handover = Handover(settings.kept, settings.id, self._inherit)

    async def start(self, host: Host) -> None:
        if self._config.storage:
            storage = self._settings.extensions.get(self._config.storage, Storage)  # type: ignore[type-abstract]
            self._store = storage.directory("receiver", str(self._settings.id)) / _FILE
            if isinstance(storage, CollectorStorage):
                for type_ in _STORED_TYPES:
                    original = storage.collector_file("receiver", f"{type_}/{self._settings.id.name}")
                    await asyncio.to_thread(self._take_over, original, self._store)
            marks = await asyncio.to_thread(load, self._store)
            self._restore(marks)
            # what came while nobody looked is new as well
            self._from_beginning = self._from_beginning or bool(marks)
        self._handover.join()
        host.spawn(self._poll_on(), name="log files")

    def _restore(self, marks: Iterable[Checkpoint]) -> None:
        """Replace the checkpoints with earlier ones, whose ``fingerprint_size`` may have been greater."""
        self._checkpoints = Checkpoints()
        for checkpoint in marks:
            checkpoint.fingerprint = checkpoint.fingerprint[: self._config.fingerprint_size]
            self._checkpoints.add(checkpoint)

    def _inherit(self, position: _Position) -> None:
        self._restore(position.checkpoints)
        self._open, self._poll = position.open_files, position.poll
        if position.poll and position.criteria == self._config.criteria:
            self._from_beginning = True  # a file that the predecessor has not seen is new
        self._is_dirty = True

    def _take_over(self, original: Path, store: Path) -> None:
        """Merge the Collector's checkpoints, if there are any, into the file ``store``."""

        def convert(database: Database, staging: Path) -> str:
            marks = furthest(collector_checkpoints(database, self._config))
            save(staging / store.name, furthest([*marks, *load(store)]))
            fsync_dir(staging)
            return f"the checkpoints of {len(marks)} files"

        resume(original.parent, store.parent, self._settings.logger)
        take_over(original, store.parent, convert, self._settings.logger)

    async def stop(self) -> None:
        self._is_ending = self._sender.is_ending = True
        try:
            async with self._turn:
                await self._sender.send(self._pipeline.flush(self._now(), is_end=True))
                await self._save()
        finally:
            files, self._open = self._open, {}
            if not self._handover.leave(_Position(self._checkpoints, files, self._poll, self._config.criteria)):
                for file in files.values():
                    file.close()

    async def _poll_on(self) -> None:
        async for attempt in every(self._config.poll_interval, "log file poll", self._clock, self._settings.logger):
            with attempt:
                await self.poll()

    async def poll(self) -> None:
        """Poll once, reading all new records."""
        async with self._turn:
            if not self._is_ending and not self._handover.is_waiting:
                await self._look()

    async def _look(self) -> None:
        self._poll += 1
        paths = await asyncio.to_thread(self._find)
        limit = max(1, self._config.max_concurrent_files // 2)
        for batch, first in enumerate(range(0, len(paths), limit), 1):
            if self._config.max_batches and batch > self._config.max_batches:
                break
            await self._read_batch(paths[first : first + limit], is_all=len(paths) <= limit)
        if not paths:
            await self._read_batch([], is_all=True)
        await self._sender.send(self._pipeline.flush(self._now()))
        self._from_beginning = True
        self._checkpoints.forget(self._poll - self._config.polls_to_archive)
        await self._save()

    def _find(self) -> list[str]:
        return self._matcher.find(self._clock.now())

    def _now(self) -> int:
        return int(self._clock.now() * 1e9)

    async def _save(self) -> None:
        """Save the checkpoints if they have changed. After a failure, such as a full disk, each poll tries again."""
        if self._store is None or not self._is_dirty:
            return
        try:
            await asyncio.to_thread(save, self._store, self._checkpoints_to_save())
        except OSError as error:
            if not self._is_unwritable:
                self._settings.logger.warning(
                    "%s cannot be written, so a restart would repeat records: %s", self._store, error.strerror
                )
            self._is_unwritable = True
        else:
            self._is_dirty = self._is_unwritable = False
        self._saved_at = self._clock.monotonic()

    def _checkpoints_to_save(self) -> list[Checkpoint]:
        return list(self._checkpoints)

    async def _read_batch(self, paths: list[str], *, is_all: bool) -> None:
        found = await asyncio.to_thread(self._opened, paths)
        earlier, self._open = self._open, found
        for checkpoint, file in earlier.items():
            # it was moved, not cut: what came since the last look is only to be had from here
            if checkpoint.seen < self._poll and (await asyncio.to_thread(file.fingerprint)).startswith(
                checkpoint.fingerprint
            ):
                await self._read(checkpoint, file, is_last=is_all and self._config.force_flush_period > 0)
            file.close()
        for checkpoint, file in list(found.items()):
            # What is appended meanwhile waits for the next poll, or one busy file would starve the others.
            end = math.inf if file.is_packed or self._config.delete_after_read else file.size
            await self._read(checkpoint, file, is_last=self._config.delete_after_read, end=end)
            if self._config.acquire_fs_lock:
                file.unlock()
            if file.problem:
                self._settings.logger.warning("Failed to read %s to its end: %s", file.path, file.problem)
            elif self._config.delete_after_read and not self._is_ending:
                await asyncio.to_thread(self._delete, file)

    # files

    def _delete(self, file: LogFile) -> None:
        try:
            Path(file.path).unlink(missing_ok=True)
        except OSError as error:
            self._settings.logger.warning("could not delete %s: %s", file.path, error.strerror)

    def _opened(self, paths: Iterable[str]) -> dict[Checkpoint, LogFile]:
        found: dict[Checkpoint, LogFile] = {}
        for path in paths:
            try:
                file = LogFile(path, self._config)
            except OSError as error:
                if path not in self._unreadable:
                    self._unreadable.add(path)
                    self._settings.logger.error("Failed to open file: %s", error)  # noqa: TRY400 - it says what happened
                continue
            self._unreadable.discard(path)
            checkpoint = self._checkpoint_of(file)
            if checkpoint is None or checkpoint in found:
                file.close()
            else:
                found[checkpoint] = file
        return found

    def _checkpoint_of(self, file: LogFile) -> Checkpoint | None:
        """Return a file's checkpoint, creating one if the file is new. Return None if the file is empty."""
        fingerprint = file.fingerprint()
        if not fingerprint:
            return None
        checkpoint = self._checkpoints.find(fingerprint)
        if checkpoint is None:
            self._settings.logger.info("Started watching file %s", file.path)
            checkpoint = Checkpoint(fingerprint, 0 if self._from_beginning else file.end())
            checkpoint.is_in_header = self._header is not None
            self._checkpoints.add(checkpoint)
            self._is_dirty = True
        elif checkpoint.seen == self._poll and checkpoint.path != file.path:
            return None  # a copy
        elif checkpoint.is_packed_offset and file.is_packed:
            checkpoint.offset, checkpoint.is_packed_offset = file.unpacked_offset(checkpoint.offset), False
        elif not file.is_packed and checkpoint.offset > file.size:
            checkpoint.offset = {"read_whole_file": 0, "read_new": file.size}.get(
                self._config.on_truncate, checkpoint.offset
            )
        stamp = file.stat().st_mtime_ns, file.size
        is_same = checkpoint.path == file.path and checkpoint.stamp == stamp and not checkpoint.waiting
        checkpoint.seen = self._poll
        if is_same and (self._config.skip_unmodified_files or file.is_packed):
            return None
        if self._config.acquire_fs_lock and not file.lock():
            return None
        self._checkpoints.extend(checkpoint, fingerprint)
        checkpoint.path, checkpoint.stamp = file.path, stamp
        return checkpoint

    # records

    async def _read(self, checkpoint: Checkpoint, file: LogFile, *, is_last: bool, end: float = math.inf) -> None:
        """Emit a file's records from its checkpoint on, until there are no more or the offset ``end`` is reached."""
        if checkpoint.offset >= end:
            return
        attributes = await asyncio.to_thread(self._about, file)
        while not self._is_ending and checkpoint.offset < end:
            records = await asyncio.to_thread(
                file.records, checkpoint, self._splitter, self._clock.monotonic(), is_last=is_last
            )
            if not records:
                return
            if len(records) > _RECORDS_AT_ONCE:
                await TimeSlice().wait()
            was_in_header = checkpoint.is_in_header
            skipped = sum(1 for _ in takewhile(partial(self._is_header, checkpoint), records))
            entries = self._entries.of_records(
                records[skipped:], checkpoint.records + skipped, attributes | checkpoint.attributes, self._now()
            )
            if not await self._sender.send(self._pipeline.run(entries, self._now())):
                checkpoint.is_cut, checkpoint.is_in_header = False, was_in_header
                return  # the next run reads these records again
            checkpoint.offset = records[-1].next
            checkpoint.records += len(records)
            self._is_dirty = True
            if self._clock.monotonic() - self._saved_at >= _SAVE_SECONDS:
                await self._save()

    def _is_header(self, checkpoint: Checkpoint, record: Record) -> bool:
        """Whether a record is part of the header. If so, its attributes are saved for later records."""
        if not checkpoint.is_in_header or self._header is None or self._config.header is None:
            return False
        checkpoint.is_in_header = isinstance(record.body, str) and self._header.search(record.body)
        if checkpoint.is_in_header:
            operators = LogPipeline(self._config.header.metadata_operators, self._settings.logger, warns=False)
            for entry in operators.run([Entry(record.body)], self._now()):
                checkpoint.attributes |= entry.attributes
        return checkpoint.is_in_header

    def _about(self, file: LogFile) -> dict[str, Any]:
        """Return the enabled ``log.file.*`` attributes of a file."""
        config, path = self._config, Path(file.path)
        found: dict[str, Any] = {}
        if config.include_file_name:
            found["log.file.name"] = path.name
        if config.include_file_path:
            found["log.file.path"] = file.path
        if config.include_file_name_resolved or config.include_file_path_resolved:
            resolved = path.resolve()
            if config.include_file_name_resolved:
                found["log.file.name_resolved"] = resolved.name
            if config.include_file_path_resolved:
                found["log.file.path_resolved"] = str(resolved)
        if config.include_file_owner_name:
            found["log.file.owner.name"] = _name(pwd.getpwuid, file.stat().st_uid)
        if config.include_file_owner_group_name:
            found["log.file.owner.group.name"] = _name(grp.getgrgid, file.stat().st_gid)
        if config.include_file_permissions:
            found["log.file.permissions"] = f"{file.stat().st_mode & 0o777:03o}"
        return {key: os.fsencode(text).decode(errors="replace") for key, text in found.items()}


def _name(look_up: Callable[[int], Sequence[Any]], number: int) -> str:
    """Return a user's or group's name, or its numeric ID if it has none, as is common in containers."""
    try:
        return str(look_up(number)[0])
    except KeyError:
        return str(number)
