"""Sending a backup to a bucket, a pipe or an encrypted file, and fetching it from there.

The archive is verified, encrypted and sent while it is written, so nothing unencrypted reaches the destination.
"""

import io
import itertools
import os
import shutil
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import IO, Any

from sextant._cluster.capture import streams
from sextant._cluster.capture.writing import is_compressed
from sextant._cluster.layout import Layout
from sextant._cluster.offsite import encryption
from sextant._cluster.offsite.bucket import PART_BYTES, S3Client, Stored, part_size
from sextant._cluster.offsite.locations import (
    ARCHIVE_SUFFIXES,
    ENCRYPTED_SUFFIX,
    NumberedName,
    S3Location,
    destination_link,
    own_series,
    staging_directory,
)
from sextant._cluster.offsite.streaming import producing
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files.atomic import LockFile, make_dir
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.reporting import report_status, report_transfer, report_warning

_EQUAL_PARTS = 9_000

type Save = Callable[[Path], None]
"""Writes the cluster's archive to a file."""


@contextmanager
def staging(layout: Layout) -> Iterator[Path]:
    """Yield an empty directory for an archive in transit. What a killed command has left there is deleted."""
    make_dir(layout.run)
    directory = staging_directory(layout)
    with LockFile(layout.run / "transfer.lock"):
        if directory.exists():
            remove_tree(directory)
        make_dir(directory)
        try:
            yield directory
        finally:
            remove_tree(directory)


def write_encrypted(layout: Layout, save: Save, name: str, file: IO[bytes], recipients: list[Any]) -> None:
    """Write an encrypted backup to ``file``, which is to be called ``name``."""
    with (
        _staging_for(layout, file) as directory,
        producing(save, directory / _staged_name(name)) as archive,
        closing(encryption.encrypted(archive.path, recipients, PART_BYTES)) as pieces,
    ):
        file.writelines(pieces)


def write_stream(layout: Layout, save: Save, target: Path) -> None:
    """Write an unencrypted archive to a pipe or a device. The name decides on gzip."""
    name = "backup.tar.gz" if is_compressed(target) else "backup.tar"
    with (
        streams.writer(target) as file,
        _staging_for(layout, file) as directory,
        producing(save, directory / name) as archive,
        archive.path.open("rb") as source,
    ):
        shutil.copyfileobj(source, file)


@contextmanager
def _staging_for(layout: Layout, file: IO[bytes]) -> Iterator[Path]:
    """Like ``staging``, and tell the backup, which may be another process, where its archive ends up."""
    with staging(layout) as directory:
        with suppress(io.UnsupportedOperation, AttributeError):  # a caller's own writer
            destination_link(layout).symlink_to(Path(f"/proc/self/fd/{file.fileno()}").readlink())
        yield directory


def spool(source: Path, directory: Path) -> Path:
    """Copy a stream to a file in ``directory``: an archive is checked to its end before any of it is extracted."""
    archive = directory / "piped-archive"
    with streams.reader(source) as file:
        _write(archive, iter(partial(file.read, PART_BYTES), b""))
    return archive


def upload(
    layout: Layout, save: Save, client: S3Client, target: S3Location, recipients: list[Any], *, may_replace: bool = True
) -> int:
    """Upload a backup as the object ``target``, and return its size before encryption."""
    size = 0

    def parts() -> Generator[bytes]:
        """Yield the archive's parts. A failed backup raises before their end, so that the upload is aborted."""
        nonlocal size
        with producing(save, directory / _staged_name(target.name)) as archive:
            each = part_size(archive.size * 5 // 4)
            pieces = encryption.encrypted(archive.path, recipients, each) if recipients else _read(archive.path, each)
            with closing(pieces):
                yield from _growing(pieces)
        size = archive.size

    with staging(layout) as directory:
        numbered = NumberedName.parse(target.name)
        is_own = numbered is not None and numbered.series == own_series(layout)
        client.abort_uploads(
            S3Location(target.bucket, target.key.removesuffix(target.name) + own_series(layout)) if is_own else target
        )
        with closing(parts()) as stream:
            client.upload(target, _counted(stream), may_replace=may_replace)
    return size


def _growing(pieces: Iterator[bytes]) -> Iterator[bytes]:
    """Join ever more pieces once an archive far outgrows its estimate, since S3 takes only 10,000 parts."""
    for number in itertools.count():
        doublings = max(0, number - _EQUAL_PARTS) // 100
        part = b"".join(itertools.islice(pieces, 1 << doublings))
        if not part:
            return
        yield part


def _counted(parts: Iterable[bytes]) -> Iterator[bytes]:
    sent = 0
    for part in parts:
        yield part
        sent += len(part)
        report_status(f"uploading: {sent / 1e6:.0f} MB")
    report_status("")


def own_archives(layout: Layout, client: S3Client, folder: S3Location) -> list[tuple[NumberedName, S3Location]]:
    """Return the archives of this data directory's series in a folder, oldest first."""
    series = own_series(layout)
    named = ((NumberedName.parse(item.location.name), item.location) for item in client.stored(folder))
    return sorted((name, location) for name, location in named if name and name.series == series)


def newest(client: S3Client, folder: S3Location) -> S3Location:
    """Return the archive that was uploaded to a folder last, whichever data directory it is from.

    Raises:
        SextantError: there is none, or several clusters have written to the folder in turn.

    """
    found = [item for item in client.stored(folder) if item.location.name.lower().endswith(ARCHIVE_SUFFIXES)]
    if not found:
        raise SextantError(f"there is no backup directly in {folder}")
    series: dict[str, list[Stored]] = {}
    for item in found:
        if name := NumberedName.parse(item.location.name):
            series.setdefault(name.series, []).append(item)
    *earlier, last = sorted(series.values(), key=lambda items: items[-1]) or [found]
    if any(items[-1].time >= last[0].time for items in earlier):
        choices = ", ".join(items[-1].location.name for items in (*earlier, last))
        raise SextantError(f"several clusters back up to {folder}: add the name of an archive, such as {choices}")
    for items in earlier:
        report_warning(f"an older backup is from another data directory: {items[-1].location}")
    return found[-1].location


def download(client: S3Client, source: S3Location, directory: Path) -> Path:
    size, free = client.size(source), shutil.disk_usage(directory).free
    if size > free:
        raise SextantError(f"{source} has {size >> 20} MiB, and {directory} only {free >> 20} MiB free")
    _write(archive := directory / source.name, report_transfer("downloading", client.download(source), size))
    if (received := archive.stat().st_size) != size:  # it was replaced, or the server ignores Range
        raise SextantError(f"{source} has {size} bytes, but the server sent {received}: try again")
    return archive


def decrypt(archive: Path, identities: list[Any], directory: Path) -> Path:
    """Decrypt an archive into ``directory``, and delete the encrypted one if it is there too."""
    plain = directory / f"decrypted-{archive.name.removesuffix(ENCRYPTED_SUFFIX)}"
    with closing(encryption.decrypted(archive, identities, PART_BYTES)) as pieces:
        _write(plain, pieces)
    if archive.parent == directory:
        archive.unlink()
    return plain


def _staged_name(name: str) -> str:
    """Return a name that gets the archive compressed, unless ``name`` promises a plain tar file."""
    return "backup.tar" if name.lower().removesuffix(ENCRYPTED_SUFFIX).endswith(".tar") else "backup.tar.gz"


def _read(archive: Path, size: int) -> Generator[bytes]:
    with archive.open("rb") as file:
        yield from iter(partial(file.read, size), b"")


def _write(path: Path, pieces: Iterable[bytes]) -> None:
    try:
        with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
            file.writelines(pieces)
            file.flush()
            os.fsync(file.fileno())
    except OSError as error:
        raise SextantError(f"cannot write to {path.parent}: {error.strerror or error}") from error
