"""File rotation by size."""

import contextlib
import logging
import os
import re
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import BinaryIO, Final

from sextant._systems.collector.exporters.file.config import RotationConfig

_STAMP: Final = "%Y-%m-%dT%H-%M-%S.%f"
_BUFFER: Final = 256 * 1024

logger = logging.getLogger("sextant.telemetry")


class RotatingFile:
    """Appends records without splitting them. A full file is renamed with a timestamp, and a new one is started."""

    def __init__(self, path: Path, rotation: RotationConfig | None, now: Callable[[], float], *, appends: bool) -> None:
        self._path = path
        self._rotation = rotation
        self._now = now
        path.touch(mode=0o600)
        # with rotation the file goes on where it was: what would be lost is never too large
        truncation = 0 if appends or rotation is not None else os.O_TRUNC
        # always appending: during a reload the exporter that is replaced still writes to the same file
        self._file: BinaryIO = os.fdopen(os.open(path, os.O_WRONLY | os.O_APPEND | truncation), "wb", _BUFFER)
        self._size = path.stat().st_size

    def write(self, data: bytes) -> None:
        if self._rotation is not None and self._size and self._size + len(data) > self._rotation.max_megabytes << 20:
            self._rotate(self._rotation)
        if self._file.closed:  # by a rotation, also by one that failed
            self._path.touch(mode=0o600)
            self._file = self._path.open("ab", buffering=_BUFFER)
            self._size = self._path.stat().st_size
        self._file.write(data)
        self._size += len(data)

    def flush(self) -> None:
        """Write the buffered records. After a failure they stay buffered, for the next attempt."""
        if not self._file.closed:
            self._file.flush()

    def close(self) -> None:
        self._file.close()

    def _rotate(self, rotation: RotationConfig) -> None:
        self.flush()  # on a full disk, closing would discard the buffered records
        self._file.close()
        moment = datetime.fromtimestamp(self._now(), None if rotation.localtime else UTC)
        name = f"{self._path.stem}-{moment.strftime(_STAMP)[:-3]}{self._path.suffix}"
        with contextlib.suppress(FileNotFoundError):  # somebody has deleted the file, perhaps to make room
            self._path.rename(self._path.with_name(name))
        self._size = 0
        self._remove_old(rotation, moment)

    def _remove_old(self, rotation: RotationConfig, moment: datetime) -> None:
        pattern = re.compile(
            rf"{re.escape(self._path.stem)}-(\d{{4}}-\d\d-\d\dT\d\d-\d\d-\d\d\.\d{{3}}){re.escape(self._path.suffix)}"
        )
        found = sorted(
            ((match[1], file) for file in self._path.parent.iterdir() if (match := pattern.fullmatch(file.name))),
            reverse=True,
        )
        limit = (moment - timedelta(days=rotation.max_days)).strftime(_STAMP)[:-3] if rotation.max_days else ""
        for number, (stamp, file) in enumerate(found):
            if (rotation.max_backups and number >= rotation.max_backups) or stamp < limit:
                try:
                    file.unlink(missing_ok=True)
                except OSError as error:  # the record that has caused the rotation must still be written
                    logger.warning("an old file of the file exporter cannot be deleted: %s", error)
