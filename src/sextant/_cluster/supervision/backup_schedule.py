"""Scheduled backups: ``backup.yaml`` in the data directory says where, how often, and how many are kept."""

import asyncio
import contextlib
import logging
import math
import os
import shutil
import signal
import sys
from pathlib import Path
from typing import Annotated, Literal, NamedTuple

import msgspec

from sextant._cluster.layout import Layout
from sextant._cluster.offsite.encryption import require_public_keys
from sextant._cluster.offsite.locations import (
    ENCRYPTED_SUFFIX,
    NumberedName,
    S3Location,
    S3Settings,
    leave_series,
    leave_shared_series,
    note_archive,
    own_series,
    s3_location,
)
from sextant._cluster.offsite.retention import expired, note_consistency, offer_of_adoption
from sextant._cluster.supervision.disk_floor import least_free_bytes
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.config import ConfigError, read_mapping
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.exposition import family
from sextant._shared.foundation.extras import missing_extra
from sextant._shared.foundation.files import fstab, presence
from sextant._shared.foundation.files.atomic import LockFile, LockHeldError, make_dir, write_atomic, write_if_changed
from sextant._shared.foundation.files.trees import remove_path
from sextant._shared.foundation.formats.go.durations import parse_seconds

FILE_NAME = "backup.yaml"
CHECK_SECONDS, RETRY_SECONDS = 60.0, 900.0
ROOM_SECONDS, STOP_SECONDS = 0.2, 10.0

logger = logging.getLogger("sextant.backup")


class _Archive(NamedTuple):
    """A scheduled backup. Its number orders it, whatever the clock has done."""

    number: int
    time: float
    size: int
    path: Path


class _Success(msgspec.Struct):
    """The last scheduled backup that succeeded: where it went, and when it began."""

    version: Literal[1]
    directory: str
    time: float


class Schedule(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The backup schedule in ``backup.yaml``.

    ``directory`` is an ``s3://`` URL, or a path that is resolved against the data directory. With ``recipients``,
    every archive of the cluster is encrypted for those public keys. A bucket needs them, unless ``unencrypted`` is set.
    The archives of the series in ``adopt`` count as this cluster's.
    """

    directory: str = "backups"
    interval: str = "24h"
    keep: Annotated[int, msgspec.Meta(ge=1)] = 7
    timeout: str = "6h"
    recipients: tuple[str, ...] = ()
    unencrypted: bool = False
    s3: S3Settings | None = None
    adopt: tuple[Annotated[str, msgspec.Meta(pattern="^sextant-[0-9a-f]{8}$")], ...] = ()

    def __post_init__(self) -> None:
        if parse_seconds(self.interval) < CHECK_SECONDS:
            raise ValueError("the interval must be a minute or more")
        if parse_seconds(self.timeout) <= 0:
            raise ValueError("the timeout must be positive")
        if (folder := self.s3_folder) and not folder.is_folder:
            raise ValueError(f"{folder} names an archive, not a directory")
        if self.s3 and not folder:
            raise ValueError("the section s3 needs a directory such as s3://BUCKET/PREFIX")
        if os.path.expanduser(self.directory).startswith(("~", "$")):  # noqa: PTH111 - leaves an unknown user as it is
            raise ValueError(f"the directory {self.directory} begins with a variable or an unknown user: write it out")
        if self.recipients and self.unencrypted:
            raise ValueError("recipients and unencrypted exclude each other")
        require_public_keys(self.recipients)

    @property
    def s3_folder(self) -> S3Location | None:
        return s3_location(self.directory)

    def require_protected(self) -> None:
        """Raise if the cluster's keys would go to a bucket unencrypted, and the user has not chosen that."""
        if self.s3_folder and not (self.recipients or self.unencrypted):
            raise ConfigError(
                f"{self.s3_folder} would get the cluster's keys unencrypted: "
                f"list recipients in {FILE_NAME}, or set 'unencrypted: true' there"
            )


def read_schedule(layout: Layout) -> Schedule | None:
    """Read the backup schedule from ``backup.yaml``, or return None if that file does not exist.

    Raises:
        ConfigError: it is invalid.

    """
    if not presence.has_settings(file := layout.root / FILE_NAME):
        return None
    try:
        return msgspec.convert(read_mapping(file), Schedule)
    except msgspec.ValidationError as error:
        raise ConfigError(f"{file}: {error}") from error


async def back_up_on_schedule(layout: Layout, clock: Clock) -> None:
    """Take scheduled backups until cancelled, rereading ``backup.yaml`` before each check."""
    failed: Schedule | None = None
    retry_at = 0.0
    async for attempt in every(
        CHECK_SECONDS, "scheduled backup", clock, logger, complaint="the scheduled backup failed"
    ):
        with attempt:
            schedule = read_schedule(layout)
            if not schedule or (schedule == failed and clock.monotonic() < retry_at):
                continue
            try:
                await back_up_if_due(layout, schedule, clock)
            except Exception as error:
                failed = schedule
                retry_at = clock.monotonic() + min(RETRY_SECONDS, parse_seconds(schedule.interval))
                with contextlib.suppress(OSError):  # a full disk, which ``status`` reports by itself
                    write_atomic(_failure_file(layout), os.fsencode(str(error)))
                raise
            _failure_file(layout).unlink(missing_ok=True)


def backup_problem(layout: Layout) -> str:
    """Return why scheduled backups are not being taken, or "" if they are or there is no schedule."""
    try:
        if (schedule := read_schedule(layout)) is None:
            return ""
        schedule.require_protected()
        for setting, extra in ((schedule.s3_folder, "aws"), (schedule.recipients, "age")):
            if setting and (lack := missing_extra(extra)):
                return f"no backups are taken: {FILE_NAME} {lack}"
        if not _failure_file(layout).exists():
            return ""
        return f"the last scheduled backup failed: {_failure_file(layout).read_text(errors='replace')}"
    except (SextantError, OSError) as error:
        return f"no backups are scheduled: {error}"


def backup_metrics(layout: Layout) -> list[str]:
    """Return the schedule's metrics as exposition lines; none without ``backup.yaml``. An invalid one is a failure."""
    if not os.path.lexists(layout.root / FILE_NAME):
        return []
    has_failed = bool(backup_problem(layout))
    lines = family("sextant_backup_last_attempt_failed", "gauge", "Whether scheduled backups fail.", int(has_failed))
    if last := _last_success(layout):
        text = "When the last successful scheduled backup began, in seconds since 1970."
        lines += family("sextant_backup_last_success_timestamp_seconds", "gauge", text, last.time)
    with contextlib.suppress(SextantError, OSError):  # counted as a failure above
        if schedule := read_schedule(layout):
            interval = parse_seconds(schedule.interval)
            lines += family("sextant_backup_interval_seconds", "gauge", "The time between backups.", interval)
    return lines


def _last_success(layout: Layout) -> _Success | None:
    try:
        return msgspec.json.decode(_success_file(layout).read_bytes(), type=_Success)
    except OSError, msgspec.DecodeError:  # the next backup writes it anew
        return None


def _note_success(layout: Layout, schedule: Schedule, time: float) -> None:
    write_if_changed(_success_file(layout), msgspec.json.encode(_Success(1, schedule.directory, int(time))))


def _success_file(layout: Layout) -> Path:
    return layout.run / "last-backup.json"


def _failure_file(layout: Layout) -> Path:
    return layout.run / "last-backup-error"  # not backup-*: a backup deletes those as its own leftovers


async def back_up_if_due(layout: Layout, schedule: Schedule, clock: Clock) -> None:
    """Take a backup if one is due. This cluster's newest ``keep`` archives stay until the new one is verified.

    Raises:
        SextantError: the backup failed, took longer than the schedule's timeout, or would cause disk pressure.

    """
    try:
        async with timeout(clock, parse_seconds(schedule.timeout)):
            await asyncio.to_thread(_remove_abandoned_copies, layout)
            await (_upload_if_due if schedule.s3_folder else _write_if_due)(layout, schedule, clock.now())
    except TimeoutError:
        raise SextantError(f"it took longer than {schedule.timeout}, the timeout in {FILE_NAME}") from None


def _remove_abandoned_copies(layout: Layout) -> None:
    """Delete the scratch directory of a killed backup, which may take the room that the next one needs to start."""
    for scratch in layout.run.glob("backup-*"):
        with contextlib.suppress(LockHeldError), LockFile(layout.run / "backup.lock"):
            remove_path(scratch)


async def _upload_if_due(layout: Layout, schedule: Schedule, now: float) -> None:
    """Only the subprocess talks to the bucket, so the supervisor neither loads botocore nor polls a paid service."""
    last = _last_success(layout)
    if last and last.directory == schedule.directory and abs(now - last.time) < parse_seconds(schedule.interval):
        return
    await _run_backup(layout, (schedule.directory, "--keep", str(schedule.keep)), await _staging_floor(layout))
    _note_success(layout, schedule, now)


async def _write_if_due(layout: Layout, schedule: Schedule, now: float) -> None:
    directory = layout.root / await asyncio.to_thread(Path(schedule.directory).expanduser)
    series = own_series(layout)
    # in threads, since the directory may be on a file server that hangs
    await asyncio.to_thread(_require_mounted, layout, schedule, directory)
    found = await asyncio.to_thread(_archives, directory, series)
    listed = await asyncio.to_thread(directory.stat)
    await asyncio.to_thread(_compare_with_record, layout, directory, found)
    names = {one.path: NumberedName(series, one.number, one.time) for one in found}
    if warning := leave_shared_series(layout, names.values(), now):
        logger.warning("%s", warning)
        series, found = own_series(layout), []
    await asyncio.to_thread(_delete_unfinished, directory, series)  # only now, since a clone may be writing one
    if found and abs(now - found[-1].time) < parse_seconds(schedule.interval):
        _note_success(layout, schedule, found[-1].time)
        return
    surplus = expired(layout, names, (), schedule.keep)  # ``keep`` was lowered, perhaps because the disk is full
    if surplus and await _is_sound(layout, found[-1].path):
        for archive in surplus:
            await asyncio.to_thread(archive.unlink)
    floor = await asyncio.to_thread(least_free_bytes, layout, directory)
    await asyncio.to_thread(_require_room, directory, floor + (found[-1].size if found else 0))
    name = NumberedName(series, found[-1].number + 1 if found else 1, now)
    if not await asyncio.to_thread(_reserve, directory, name):
        logger.warning("%s", leave_series(layout))
        series = own_series(layout)
        name = NumberedName(series, 1, now)
    try:
        note_archive(layout, name)
        archive = directory / name.text(is_encrypted=bool(schedule.recipients))
        await _back_up(layout, archive, floor)
        await asyncio.to_thread(_require_same_disk, archive, listed, found)
    except SextantError, OSError:
        await asyncio.to_thread(_release, directory, series)
        raise
    await asyncio.to_thread(_release, directory, series)
    note_consistency(layout, name)
    await asyncio.to_thread(_delete_expired, layout, directory, series, schedule)
    _note_success(layout, schedule, now)


def _reserve(directory: Path, name: NumberedName) -> bool:
    """Take a name, unless a clone of this data directory has chosen it in the same second."""
    reservation = directory / f".{name.text(is_encrypted=False)}.reserved"
    try:
        reservation.touch(mode=0o600, exist_ok=False)
    except FileExistsError:
        return False
    if any((directory / name.text(is_encrypted=is_encrypted)).exists() for is_encrypted in (False, True)):
        reservation.unlink(missing_ok=True)
        return False
    return True


def _release(directory: Path, series: str) -> None:
    """Delete a series' reservations. An interrupted backup leaves its own, since the directory may hang."""
    for reservation in directory.glob(f".{series}*.reserved"):
        reservation.unlink(missing_ok=True)


def _require_mounted(layout: Layout, schedule: Schedule, directory: Path) -> None:
    """Outside the data directory, refuse an absent disk, and to make a directory anew that has held backups."""
    last = _last_success(layout)
    was_used = last is not None and last.directory == schedule.directory
    is_inside = directory.resolve().is_relative_to(layout.root.resolve())
    if not is_inside and (point := fstab.unmounted_disk(directory)):
        raise SextantError(f"nothing is written to {directory}: {fstab.describe(point)}")
    # an earlier release took a leading ~ for the name of a folder
    if was_used and not (is_inside or directory.exists() or (layout.root / schedule.directory).exists()):
        raise SextantError(f"{directory} has held backups, and is missing: mount its disk, or create it again")


def _require_same_disk(archive: Path, listed: os.stat_result, earlier: list[_Archive]) -> None:
    """Raise if the directory's disk went during the backup. An archive in the bare mount point would hide that."""
    if not (os.path.samestat(archive.parent.stat(), listed) or any(one.path.exists() for one in earlier)):
        archive.unlink(missing_ok=True)
        raise SextantError(f"the disk of {archive.parent} has gone meanwhile: mount it")


def _compare_with_record(layout: Layout, directory: Path, found: list[_Archive]) -> None:
    """Raise if the directory's archives have vanished. Record those that are there: an earlier release has not."""
    from sextant._cluster.capture import last_backup  # a supervisor without a schedule does not load it

    if found:
        last_backup.note_files(layout, directory, [archive.path.name for archive in found])
    else:
        last_backup.require_archives(layout, directory)


async def _is_sound(layout: Layout, archive: Path) -> bool:
    """Whether an archive can stand for the older ones. An encrypted one can be verified only while it is written."""
    if archive.suffix == ENCRYPTED_SUFFIX:
        logger.warning("the older archives stay until there is a new one: %s cannot be verified without a key", archive)
        return False
    try:
        await _run_backup(layout, ("--verify", str(archive)), {})
    except SextantError as error:
        logger.warning("the older archives stay until there is a new one: %s", error)
        return False
    return True


def _delete_expired(layout: Layout, directory: Path, series: str, schedule: Schedule) -> None:
    archives = {path: name for path in directory.iterdir() if (name := NumberedName.parse(path.name))}
    for path in expired(layout, archives, schedule.adopt, schedule.keep):
        path.unlink()
    if offer := offer_of_adoption(archives.values(), series, schedule.adopt):
        logger.warning("%s", offer)


def _delete_unfinished(directory: Path, series: str) -> None:
    for unfinished in directory.glob(f".{series}*.part"):
        unfinished.unlink()


def _archives(directory: Path, series: str) -> list[_Archive]:
    """Return the archives whose names begin with ``series``, oldest first."""
    make_dir(directory)
    return sorted(
        _Archive(name.number, name.time, path.stat().st_size, path)
        for path in directory.glob(f"{series}*")
        if (name := NumberedName.parse(path.name))
    )


def _require_room(directory: Path, needed: int) -> None:
    if (free := shutil.disk_usage(directory).free) < needed:
        raise SextantError(f"{directory} has {free >> 20} MiB free, and needs {math.ceil(needed / 2**20)} MiB")


async def _staging_floor(layout: Layout) -> dict[Path, int]:
    """Return the space to leave free where the store is copied and checked. It must be free now."""
    floor = await asyncio.to_thread(least_free_bytes, layout, layout.run)
    _require_room(layout.run, floor)
    return {layout.run: floor}


async def _back_up(layout: Layout, archive: Path, floor: int) -> None:
    staging = await _staging_floor(layout) if archive.suffix == ENCRYPTED_SUFFIX else {}
    await _run_backup(layout, (str(archive), "--read-back"), {archive.parent: floor, **staging})


async def _run_backup(layout: Layout, arguments: tuple[str, ...], floors: dict[Path, int]) -> None:
    """Run ``sextant backup`` in a subprocess, which is interrupted if a directory has less than its floor free."""
    words = ("-P", "-m", "sextant", "backup", *arguments, "--data-dir", str(layout.root))
    process = await asyncio.create_subprocess_exec(sys.executable, *words, stderr=asyncio.subprocess.PIPE)
    ended = asyncio.create_task(process.communicate())
    try:
        while not (await asyncio.wait([ended], timeout=ROOM_SECONDS))[0]:
            for directory, floor in floors.items():
                await asyncio.to_thread(_require_room, directory, floor)
    finally:
        if process.returncode is None:
            process.send_signal(signal.SIGINT)  # it deletes what it has written
            await asyncio.wait([ended], timeout=STOP_SECONDS)
        if process.returncode is None:
            process.kill()
        ended.cancel()
    said = ended.result()[1].decode(errors="replace").strip()
    if process.returncode not in (exit_codes.OK, exit_codes.INCOMPLETE):  # ``status`` says what the backup lacks
        raise SextantError(
            said.rpartition("\nerror: ")[2].removeprefix("error: ") or f"it ended with code {process.returncode}"
        )
    logger.log(logging.WARNING if "warning: " in said else logging.INFO, "%s", said)
