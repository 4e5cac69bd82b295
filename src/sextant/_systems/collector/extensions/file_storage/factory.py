"""The factory of ``file_storage``."""

from sextant._systems.collector.component import Stability, extension
from sextant._systems.collector.extensions.file_storage.extension import FileStorage, FileStorageConfig

FACTORY = extension("file_storage", FileStorageConfig, FileStorage, Stability.BETA)
