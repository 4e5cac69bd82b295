"""The ``file_storage`` extension: a directory with a subdirectory per component."""

import re
from pathlib import Path
from typing import Any, Final

import msgspec

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files.atomic import make_dir
from sextant._shared.foundation.path_access import OutputDirectory
from sextant._systems.collector.component import Config, Duration, Settings
from sextant._systems.collector.takeover import SUFFIX

_COLLECTOR_FILE: Final = re.compile(r"(?:receiver|processor|exporter|connector|extension)_.+_.*|[0-9a-f]{64}")
"""The names of the Collector's files. One that would be too long is replaced by a hash."""


class FileStorageConfig(Config, frozen=True):
    """The storage directory.

    ``timeout``, ``compaction`` and ``recreate`` only apply to the Collector's own file format.
    """

    directory: OutputDirectory[str] = "/var/lib/otelcol/file_storage"
    timeout: Duration = Duration(1)
    compaction: dict[str, Any] = msgspec.field(default_factory=dict)
    fsync: bool = True
    create_directory: bool = True
    directory_permissions: str = "0750"
    recreate: bool = False
    max_size: int = 0

    def __post_init__(self) -> None:
        if self.max_size < 0:
            raise ValueError("max_size cannot be less than 0")


class FileStorageError(SextantError):
    """The storage directory of the ``file_storage`` extension cannot be used."""


class FileStorage:
    """The ``file_storage`` extension. Its directories are accessible only to the collector's user."""

    def __init__(self, config: FileStorageConfig, settings: Settings) -> None:
        self._logger = settings.logger
        self._config = config
        self._root = Path(config.directory)

    @property
    def is_durable(self) -> bool:
        return self._config.fsync

    @property
    def max_size(self) -> int:
        return self._config.max_size

    async def start(self, host: Host) -> None:
        del host
        if not self._root.is_dir():
            if not self._config.create_directory:
                raise FileStorageError(f"directory must exist: {self._root}")
            make_dir(self._root)

    async def stop(self) -> None:
        """Do nothing: components close their own files."""

    def directory(self, kind: str, id_: str, name: str = "") -> Path:
        """Create and return the storage directory of the component with this ``kind`` and ID.

        ``name``, if not empty, tells apart several directories of one component. The directory's name is escaped to be
        valid on any file system.
        """
        parts = [part for part in (kind, id_, name) if part]
        folder = self._root / "_".join(
            re.sub(r"[^A-Za-z0-9.-]", lambda found: f"~{ord(found[0]):x}~", part) for part in parts
        )
        make_dir(folder)
        return folder

    def collector_file(self, kind: str, id_: str, name: str = "") -> Path:
        """Return where the Collector keeps a component's state. The arguments are those of ``directory``."""
        type_, _, own_name = id_.partition("/")
        whole = "_".join((kind, type_, own_name, name) if name else (kind, type_, own_name))
        return self._root / re.sub(r"[^A-Za-z0-9._-]", lambda found: f"~{ord(found[0]):04X}", whole)

    def pipelines_ready(self) -> None:
        """Warn of the Collector's files that are still there, now that all components have taken over theirs."""
        for path in sorted(self._root.glob("*")):
            if _COLLECTOR_FILE.fullmatch(path.name) and SUFFIX not in path.name and path.is_file():
                self._logger.warning(
                    "%s has state of the Collector that is not used: only file_log's checkpoints and exporters' queues"
                    " are taken over, by components with the same ID and this storage",
                    path,
                )

    def pipelines_not_ready(self) -> None:
        """Do nothing."""
