"""Configuration of the ``file`` exporter."""

from typing import Annotated, Literal

from sextant._shared.foundation.path_access import DirectoryIf, PathAccess
from sextant._systems.collector.component import Config, Duration, Section
from sextant._systems.collector.exporterhelper.config import QueueConfig


class RotationConfig(Config, frozen=True):
    """File rotation: the maximum size, and the number and age of backups."""

    max_megabytes: int = 100
    max_days: int = 0
    max_backups: int = 100
    localtime: bool = False


class GroupConfig(Config, frozen=True):
    """``group_by``: writes one file per value of a resource attribute. The value replaces ``*`` in the path."""

    enabled: bool = False
    resource_attribute: str = "fileexporter.path_segment"
    max_open_files: int = 100


class FileConfig(Config, frozen=True):
    """Configuration of the ``file`` exporter: the output path and format."""

    path: Annotated[str, PathAccess.WRITE_FILE, DirectoryIf(("rotation", "group_by"))] = ""
    format: Literal["json", "proto"] = "json"
    compression: Literal["", "none", "zstd"] = ""
    append: bool = False
    rotation: Section[RotationConfig] = None
    flush_interval: Duration = Duration(1)
    group_by: GroupConfig = GroupConfig()
    encoding: str | None = None
    create_directory: bool = False
    directory_permissions: str = "0755"
    sending_queue: QueueConfig | None = None

    def __post_init__(self) -> None:
        if not self.path:
            raise ValueError("path must be non-empty")
        if self.append and self.compression == "zstd":
            raise ValueError("append and compression enabled at the same time is not supported")
        if self.append and self.rotation is not None:
            raise ValueError("append and rotation enabled at the same time is not supported")
        if self.flush_interval < 0:
            raise ValueError("flush_interval must be larger than zero")
        if self.encoding is not None:
            raise ValueError("'encoding' is not supported: want 'format'")
        if self.group_by.enabled and self.path.count("*") != 1:
            raise ValueError("path must contain exactly one * when group_by is enabled")
