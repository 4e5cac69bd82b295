"""The settings of the change history."""

import logging
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Final

import msgspec

from sextant._shared.foundation.config import ConfigError, read_mapping
from sextant._shared.foundation.formats.go.durations import parse_seconds

_MIB: Final = 1 << 20
_DIRECTORY: Final = "history"

_log = logging.getLogger("sextant.apiserver")


@dataclass(frozen=True, slots=True)
class HistoryConfig:
    """Where the archive is, and its bounds."""

    directory: Path
    retention_seconds: float = 7 * 24 * 3600
    max_bytes: int = 64 * _MIB


class _Settings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    enabled: bool = True
    retention: str = "168h"
    max_size_mib: Annotated[int, msgspec.Meta(ge=4, le=4096)] = 64

    def __post_init__(self) -> None:
        if parse_seconds(self.retention) < 60:
            raise ValueError("the retention must be a minute or more")


def read_history_config(file: Path) -> HistoryConfig | None:
    """Return the settings in ``file``, or the defaults if it does not exist; None if it disables the history.

    The archive is in the directory ``history`` beside the file.

    Raises:
        ConfigError: the file is invalid.

    """
    try:
        settings = msgspec.convert(read_mapping(file, missing_ok=True), _Settings)
    except msgspec.ValidationError as error:
        raise ConfigError(f"{file}: {error}") from error
    config = HistoryConfig(file.parent / _DIRECTORY, parse_seconds(settings.retention), settings.max_size_mib * _MIB)
    return config if settings.enabled else None


def discard_archive(file: Path) -> None:
    """Delete the archive of the settings ``file``, which disables the history: nothing would expire its records."""
    for path in sorted((file.parent / _DIRECTORY).glob("history.*")):
        try:
            path.unlink()
        except OSError as error:
            _log.warning("the disabled history is not deleted: %s", error)
        else:
            _log.info("deleted %s, as %s disables the history", path, file.name)
