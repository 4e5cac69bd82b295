"""The tar archive of backups and exported snapshots, as in ``docs/format/archive.md``.

An archive is read to its end before anything is extracted, and no member leads out of the target directory.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO

from sextant._cluster.capture import streams
from sextant._cluster.capture.errors import BackupError
from sextant._cluster.capture.extracting import IMAGE_BLOBS, extract
from sextant._cluster.capture.manifest import MANIFEST, ORIGIN, VERSION, Manifest, parse_manifest
from sextant._cluster.capture.reading import reading
from sextant._cluster.capture.tar_trees import IN_VOLUMES, VOLUMES, add_tree
from sextant._cluster.capture.writing import is_compressed, writing
from sextant._shared.foundation.files.atomic import fsync_dir
from sextant._shared.foundation.files.links import followed

__all__ = [
    "IMAGE_BLOBS",
    "IMAGE_RECORDS",
    "IN_VOLUMES",
    "MANIFEST",
    "ORIGIN",
    "SETTINGS",
    "VERSION",
    "VOLUMES",
    "BackupError",
    "Manifest",
    "add_tree",
    "extract",
    "is_compressed",
    "parse_manifest",
    "reading",
    "replacing",
    "writing",
]

SETTINGS = "run/cluster.json"
IMAGE_RECORDS = "runtime/images"


@contextmanager
def replacing(archive: Path) -> Iterator[IO[bytes]]:
    """Yield a file that only its owner can read. It becomes ``archive``, durably, unless the block raises.

    A pipe or a device is written to instead. Of a symbolic link, the target is replaced.
    """
    if streams.is_stream(archive):
        with streams.writer(archive) as stream:
            yield stream
        return
    archive = followed(archive)
    temporary = archive.with_name(f".{archive.name}.part")
    try:
        temporary.unlink(missing_ok=True)  # an existing file would keep its owner and mode
        with os.fdopen(os.open(temporary, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
            yield file
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(archive)
        with suppress(OSError):  # a directory may be write-only, and some file servers cannot sync one
            fsync_dir(archive.parent)
    except OSError as error:
        if error.filename not in (None, str(temporary), temporary):
            raise
        raise BackupError(f"{archive} cannot be written: {error.strerror or error}") from error
    finally:
        temporary.unlink(missing_ok=True)
