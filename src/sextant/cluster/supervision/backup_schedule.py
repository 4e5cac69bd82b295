"""Scheduled backups: ``backup.yaml`` in the data directory says where, how often, and how many are kept."""

import asyncio
import logging
import re
import sys
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated

import msgspec

from sextant.cluster.layout import Layout
from sextant.foundation.clock import Clock
from sextant.foundation.config import ConfigError, read_mapping
from sextant.foundation.errors import SextantError
from sextant.foundation.files import make_dir
from sextant.foundation.go.durations import parse_seconds

FILE_NAME = "backup.yaml"
CHECK_SECONDS, RETRY_SECONDS = 60.0, 900.0
# The number orders the archives whatever the clock has done.
_ARCHIVE = re.compile(r"sextant-([0-9]+)-([0-9]{8}T[0-9]{6}Z)\.tar\.gz")

logger = logging.getLogger("sextant.backup")


class Schedule(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The backup schedule in ``backup.yaml``. A relative ``directory`` is resolved against the data directory."""

    directory: str = "backups"
    interval: str = "24h"
    keep: Annotated[int, msgspec.Meta(ge=1)] = 7

    def __post_init__(self) -> None:
        if parse_seconds(self.interval) < CHECK_SECONDS:
            raise ValueError("the interval must be a minute or more")


def read_schedule(layout: Layout) -> Schedule | None:
    """Read the backup schedule from ``backup.yaml``, or return None if that file does not exist.

    Raises:
        ConfigError: it is invalid.

    """
    if not (file := layout.root / FILE_NAME).exists():
        return None
    try:
        return msgspec.convert(read_mapping(file), Schedule)
    except msgspec.ValidationError as error:
        raise ConfigError(f"{file}: {error}") from error


async def back_up_on_schedule(layout: Layout, clock: Clock) -> None:
    """Take scheduled backups until cancelled, rereading ``backup.yaml`` before each check."""
    while True:
        await clock.sleep(CHECK_SECONDS)
        try:
            if schedule := read_schedule(layout):
                await back_up_if_due(layout, schedule, clock.now())
        except (SextantError, OSError) as error:
            logger.warning("the scheduled backup failed: %s", error)
            await clock.sleep(RETRY_SECONDS)


async def back_up_if_due(layout: Layout, schedule: Schedule, now: float) -> None:
    """Take a backup if one is due. Old archives are deleted only after the new one is complete."""
    directory = layout.root / schedule.directory
    make_dir(directory)
    found = [match for path in directory.iterdir() if (match := _ARCHIVE.fullmatch(path.name))]
    found.sort(key=lambda match: int(match[1]))
    if found and abs(now - datetime.fromisoformat(found[-1][2]).timestamp()) < parse_seconds(schedule.interval):
        return
    for unfinished in directory.glob(".sextant-*.tar.gz.part"):
        unfinished.unlink()
    number = int(found[-1][1]) + 1 if found else 1
    await _back_up(layout, directory / f"sextant-{number:06d}-{datetime.fromtimestamp(now, UTC):%Y%m%dT%H%M%SZ}.tar.gz")
    for old in found[: max(0, len(found) + 1 - schedule.keep)]:
        (directory / old[0]).unlink()


async def _back_up(layout: Layout, archive: Path) -> None:
    """Run ``sextant backup`` in a subprocess, so that its memory is released afterwards."""
    words = ("-P", "-m", "sextant", "backup", str(archive), "--data-dir", str(layout.root))
    process = await asyncio.create_subprocess_exec(sys.executable, *words, stderr=asyncio.subprocess.PIPE)
    try:
        said = (await process.communicate())[1].decode(errors="replace").strip()
    finally:
        if process.returncode is None:
            process.kill()
    if process.returncode:
        raise SextantError(said)
    logger.info("%s", said)
